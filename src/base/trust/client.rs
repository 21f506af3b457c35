//! [`ClientCertificate`]: the result of checking a client's certificate for the API. This check runs after the TLS
//! handshake, which accepts every certificate. So an HTTP response can tell the user what is wrong with the
//! certificate.

use std::time::SystemTime;

use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::ExtendedKeyUsage;
use x509_cert::time::Time;

use crate::authority::{Authorities, Authority, CLIENT_AUTH, Realm};
use crate::subject::{COMMON_NAME, ORGANISATION, attribute_values};

/// An error message shows at most this many characters of an unknown issuer's name, because the client chooses that
/// name.
const ISSUER_CHARS_MAX: usize = 100;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// A client's certificate, after it was checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The user's name, from the certificate's common name.
    pub user: String,
    /// The user's groups, from the certificate's organisations. Empty if the certificate is refused.
    pub groups: Vec<String>,
    /// Why the certificate is refused, as a sentence without a full stop. If it is set, `user` must not be trusted.
    pub problem: Option<String>,
}

impl Authorities {
    /// Checks a client's certificate. TLS has already proved that the client has the key.
    pub fn verify_client(&self, der: &[u8], now: SystemTime) -> ClientCertificate {
        let Ok(certificate) = Certificate::from_der(der) else {
            return ClientCertificate {
                user: String::new(),
                groups: Vec::new(),
                problem: Some("this certificate cannot be read".to_owned()),
            };
        };
        let subject_values = |oid| attribute_values(certificate.tbs_certificate().subject(), oid);
        let problem = self.find_problem(&certificate, now);
        ClientCertificate {
            user: subject_values(COMMON_NAME).pop().unwrap_or_default(),
            // An untrusted certificate may list a thousand groups, which would stay in memory with its connection.
            groups: match problem {
                None => subject_values(ORGANISATION),
                Some(_) => Vec::new(),
            },
            problem,
        }
    }

    fn find_problem(&self, certificate: &Certificate, now: SystemTime) -> Option<String> {
        if !self
            .newest_first
            .iter()
            .any(|authority| authority.has_signed(certificate))
        {
            // Only the common name is shown, because an attacker can send a thousand attributes, which take 5 ms to
            // format.
            let issuer =
                attribute_values(certificate.tbs_certificate().issuer(), COMMON_NAME).pop();
            let issuer: String = issuer
                .unwrap_or_default()
                .chars()
                .take(ISSUER_CHARS_MAX)
                .collect();
            return Some(format!(
                "this certificate belongs to another cluster (CN={issuer}, not {}): make a new one with `kagero kubeconfig` and \
                 this cluster's secret",
                self.newest_first[0].name
            ));
        }
        let usage = certificate.tbs_certificate().get_extension();
        let usage = usage
            .ok()
            .flatten()
            .map(|(_, ExtendedKeyUsage(usage))| usage);
        if !usage.is_some_and(|usage| usage.contains(&CLIENT_AUTH)) {
            return Some("this certificate is a server's, not a user's".to_owned());
        }
        let validity = certificate.tbs_certificate().validity();
        if now > validity.not_after.to_system_time() {
            return Some(format!(
                "this certificate expired on {}: make a new one with `kagero kubeconfig`",
                format_date(&validity.not_after)
            ));
        }
        (now < validity.not_before.to_system_time()).then(|| {
            format!(
                "this certificate is valid from {} on: the clock of this node or of the machine that made it is wrong",
                format_date(&validity.not_before)
            )
        })
    }
}

impl Authority {
    fn has_signed(&self, certificate: &Certificate) -> bool {
        let signed_part = certificate.tbs_certificate(); // everything except the signature
        if *signed_part.issuer() != self.name {
            return false;
        }
        let (Some(signature), Ok(signed_part)) =
            (certificate.signature().as_bytes(), signed_part.to_der())
        else {
            return false;
        };
        // `ring` verifies ten times as fast as `p256`. Speed matters, because an attacker can trigger this check often.
        let compress = false;
        let key = self.key.verifying_key().to_sec1_point(compress);
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.as_bytes());
        key.verify(&signed_part, signature).is_ok()
    }
}

/// The fingerprint of the cluster secret that signed a certificate, read from the issuer's name; `None` if the issuer
/// is not a Kagero cluster.
pub fn issuer_fingerprint(der: &[u8]) -> Option<String> {
    let (prefix, fingerprint) = split_issuer_name(der)?;
    // The value is logged and may come from an attacker, so its form is checked.
    let is_valid =
        fingerprint.len() == 8 && fingerprint.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_valid && prefix.starts_with("kagero")).then_some(fingerprint)
}

/// The realm (API, members or workers) of the authority that a certificate names as its issuer. The signature is not
/// verified here; TLS does that.
pub fn issuer_realm(der: &[u8]) -> Option<Realm> {
    let (prefix, _) = split_issuer_name(der)?;
    let mut realms = [Realm::Api, Realm::Members, Realm::Workers].into_iter();
    realms.find(|realm| realm.purpose_and_prefix().1 == prefix)
}

/// Splits the issuer's name into prefix and fingerprint, e.g. `kagero-members` and `bcb73d9b`.
fn split_issuer_name(der: &[u8]) -> Option<(String, String)> {
    let certificate = Certificate::from_der(der).ok()?;
    let issuer = certificate.tbs_certificate().issuer().common_name();
    let issuer = String::from(issuer.ok()??);
    let (prefix, fingerprint) = issuer.rsplit_once('-')?;
    Some((prefix.to_owned(), fingerprint.to_owned()))
}

fn format_date(time: &Time) -> String {
    let date = time.to_date_time();
    let month = MONTHS[usize::from(date.month() - 1)];
    format!("{} {month} {}", date.day(), date.year())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{CertificateUsage, ClusterSecret, LeafSpec, Realm};

    const DAY: Duration = Duration::from_hours(24);

    /// A secret with these lines: the current secret, then optionally the previous one. Each is padded to a valid
    /// length.
    fn secret(lines: &[&str]) -> ClusterSecret {
        let lines: Vec<_> = lines
            .iter()
            .map(|line| format!("{line} 0123456789abcdefghijklmnopqrstuv"))
            .collect();
        ClusterSecret::parse(&lines.join("\n")).unwrap()
    }

    fn api_authorities(lines: &[&str]) -> Authorities {
        Authorities::new(&secret(lines), Realm::Api)
    }

    /// 3 May 2027.
    fn now() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1_809_302_400)
    }

    fn issue(authorities: &Authorities, usage: CertificateUsage) -> Vec<u8> {
        let groups = ["dev, O=admins", "ops"].map(str::to_owned);
        let leaf = LeafSpec {
            user: "alice",
            groups: &groups,
            names: &[],
            addresses: &[],
            usage,
            validity_period: Some((now() - DAY, now())),
        };
        authorities.issue(&leaf, [1; 32]).unwrap().chain.remove(0)
    }

    #[test]
    fn verifying_a_certificate_returns_the_user_name_and_all_groups() {
        let authorities = api_authorities(&["one"]);
        let verified =
            authorities.verify_client(&issue(&authorities, CertificateUsage::Client), now());
        let groups = ["dev, O=admins", "ops"].map(str::to_owned).to_vec();
        let alice = ClientCertificate {
            user: "alice".to_owned(),
            groups,
            problem: None,
        };
        assert_eq!(verified, alice);
    }

    #[test]
    fn a_rejected_certificate_comes_with_the_reason() {
        let (ours, theirs) = (api_authorities(&["one"]), api_authorities(&["two"]));
        let problem =
            |certificate: &[u8], now| ours.verify_client(certificate, now).problem.unwrap();
        let other_cluster_problem = problem(&issue(&theirs, CertificateUsage::Client), now());
        assert!(
            other_cluster_problem.contains("another cluster"),
            "{other_cluster_problem}"
        );
        let expiry_problem = problem(&issue(&ours, CertificateUsage::Client), now() + DAY);
        assert!(
            expiry_problem.contains("expired on 3 May 2027"),
            "{expiry_problem}"
        );
        let not_yet_valid_problem =
            problem(&issue(&ours, CertificateUsage::Client), now() - 2 * DAY);
        assert!(
            not_yet_valid_problem.contains("valid from 2 May 2027"),
            "{not_yet_valid_problem}"
        );
        let usage_problem = problem(&issue(&ours, CertificateUsage::Server), now());
        assert!(usage_problem.contains("a server's"), "{usage_problem}");
        assert!(problem(b"0", now()).contains("cannot be read"));
        // A member's certificate is never accepted as a user's, whatever its subject is.
        let members = Authorities::new(&secret(&["one"]), Realm::Members);
        assert!(
            problem(&issue(&members, CertificateUsage::Both), now()).contains("another cluster")
        );
        // An altered certificate is refused, even though it names the correct issuer.
        let mut forged = issue(&ours, CertificateUsage::Client);
        let position = forged.windows(5).position(|part| part == b"alice").unwrap();
        forged[position] = b'A';
        assert!(problem(&forged, now()).contains("another cluster"));
    }

    #[test]
    fn authorities_depend_only_on_the_secret_and_both_are_trusted_during_a_rotation() {
        let roots =
            |authorities: &Authorities| authorities.roots().map(<[u8]>::to_vec).collect::<Vec<_>>();
        let (old, new, both) = (
            api_authorities(&["old"]),
            api_authorities(&["new"]),
            api_authorities(&["new", "old"]),
        );
        assert_eq!(roots(&old), roots(&api_authorities(&["old"])));
        assert_eq!(roots(&both), [roots(&new), roots(&old)].concat());
        let problem_of = |verifier: &Authorities, signer| {
            verifier
                .verify_client(&issue(signer, CertificateUsage::Client), now())
                .problem
        };
        assert_eq!(problem_of(&both, &old), None);
        assert_eq!(problem_of(&both, &new), None);
        assert_eq!(problem_of(&new, &both), None);
        assert!(problem_of(&new, &old).is_some());
    }

    #[test]
    fn an_issuer_name_with_a_malformed_fingerprint_is_ignored() {
        let authorities = api_authorities(&["one"]);
        let (mut der, fingerprint) = (
            issue(&authorities, CertificateUsage::Client),
            authorities.fingerprint(),
        );
        assert_eq!(issuer_fingerprint(&der).as_deref(), Some(fingerprint));
        let position = der
            .windows(8)
            .position(|part| part == fingerprint.as_bytes());
        der[position.unwrap()] = b'\n';
        assert_eq!(issuer_fingerprint(&der), None);
    }
}
