//! A certificate looks random as a whole, but its names are fixed. Keeping it must not hide a change of them.

use kagero_trust::first_certificate;
use x509_cert::Certificate;
use x509_cert::ext::pkix::SubjectAltName;

/// Whether the chart's certificate is for other names than the one that it has drawn before. One of another issuer is a
/// person's choice.
pub(super) fn has_other_names(new: &[u8], other: &[u8], live: &[u8]) -> bool {
    let [Some(new), Some(other), Some(live)] = [new, other, live].map(first_certificate) else {
        return false;
    };
    let [new, other, live] = [&new, &other, &live].map(Certificate::tbs_certificate);
    let is_self_signed = [new, live].iter().all(|it| it.issuer() == it.subject());
    let [new_names, other_names, live_names] = [new, other, live].map(|it| {
        let alternatives = it.get_extension::<SubjectAltName>().ok().flatten();
        (it.subject(), alternatives.map(|(_, names)| names))
    });
    (is_self_signed || new.issuer() == live.issuer())
        && new_names == other_names
        && new_names != live_names
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::keep;

    /// Three draws for `a.test`, and one for `b.test`.
    const CERTIFICATES: &str = include_str!("certificates.pem");

    #[test]
    fn a_certificate_is_kept_only_while_its_names_stay() {
        let all: Vec<_> = CERTIFICATES
            .split_inclusive("END CERTIFICATE-----\n")
            .collect();
        let map = |index: usize| json!({"kind": "ConfigMap", "data": {"crt": all[index]}});
        let mut new = map(0);
        assert_eq!(keep(&mut new, &map(1), &map(2)), Ok(()));
        assert_eq!(new, map(2));
        assert_eq!(keep(&mut map(0), &map(1), &map(3)), Err("data.crt".into()));
    }
}
