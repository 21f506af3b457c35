//! [`Renewal`] tracks the certificate of one `podCertificate` volume source of a pod. It creates the private keys, and
//! decides when to request the next certificate.
//!
//! `agent/certificates.rs` sends the requests to the leader. The keys are kept only in memory, so a restarted process
//! creates new keys and requests new certificates.

use jiff::Timestamp;
use k8s_openapi::ByteString;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::pod_key::pod_key;
use kagero_resource::pod_certificate::{Part, Source, Verdict, leaf_certificate};
use kagero_trust::{PodKey, key_pem};

/// The longest pause between two polls. The node polls the leader until the certificate is issued, and the pause grows
/// by a second with each poll.
const POLL_DELAY_SECONDS_MAX: i64 = 10;
/// The minimum time before a new certificate is renewed, even if the signer asks for an earlier renewal or the clock is
/// wrong.
const RENEWAL_DELAY_SECONDS_MIN: i64 = 60;

/// The state of one `podCertificate` source of one pod. Times are seconds since the machine's boot, so changes of the
/// wall clock have no effect.
///
/// Invariants: the pod's private key matches its certificate chain, and both are replaced together. At most one call to
/// the leader is in flight.
pub struct Renewal {
    source: Source,
    /// The pod's current private key and certificate chain, both in PEM.
    issued: Option<(String, String)>,
    /// The new key for which a certificate has been requested.
    pending_key: Option<PodKey>,
    /// Why no certificate was issued for `pending_key`.
    refusal: Option<String>,
    /// When to call the leader again; `None` while a call is in flight.
    due: Option<i64>,
    poll_delay_seconds: i64,
}

impl Renewal {
    /// Creates the state for a source that has no certificate yet. The first request is due at once.
    pub fn new(source: Source) -> Self {
        Self {
            source,
            issued: None,
            pending_key: None,
            refusal: None,
            due: Some(i64::MIN),
            poll_delay_seconds: 0,
        }
    }

    /// The source in the pod's spec.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// When the next call is due; `None` while one is in flight.
    pub fn due(&self) -> Option<i64> {
        self.due
    }

    /// Starts a call if one is due, and returns the PKCS #10 request to send. The caller must then call
    /// [`Self::on_answered`].
    pub fn begin_request(&mut self, now: i64, entropy: &Entropy) -> Option<Vec<u8>> {
        self.due.filter(|due| *due <= now)?;
        if self.pending_key.is_none() {
            self.pending_key = pod_key(&self.source.key_type, entropy);
        }
        let request = self.pending_key.as_ref().map(|key| key.stub.clone());
        // If no key could be created, try again later.
        self.due = request.is_none().then_some(now + POLL_DELAY_SECONDS_MAX);
        request
    }

    /// Handles the leader's response. `verdict` is `None` if the call failed. Returns whether [`Self::data`] or
    /// [`Self::refusal`] changed. Polling continues after a refusal. If a user deletes the refused
    /// PodCertificateRequest, the next poll creates a new request.
    pub fn on_answered(
        &mut self,
        verdict: Option<Verdict>,
        now: i64,
        wall_time: Timestamp,
    ) -> bool {
        let Some(key) = &self.pending_key else {
            return false;
        };
        let refusal = match verdict {
            Some(Verdict::Issued { chain, refresh_at })
                if leaf_certificate(&chain).is_some_and(|leaf| key.is_in_certificate(&leaf)) =>
            {
                self.issued = Some((key_pem(&key.key), chain));
                (self.pending_key, self.refusal, self.poll_delay_seconds) = (None, None, 0);
                self.due = Some(
                    now + RENEWAL_DELAY_SECONDS_MIN
                        .max(refresh_at.saturating_sub(wall_time.as_second())),
                );
                return true;
            }
            Some(Verdict::Issued { .. }) => {
                Some("the first certificate of its chain is not for the pod's key".to_owned())
            }
            Some(Verdict::Refused(reason)) => Some(reason),
            Some(Verdict::Pending) => None,
            None => self.refusal.clone(),
        };
        self.due = Some(now + self.poll_delay_seconds);
        self.poll_delay_seconds = POLL_DELAY_SECONDS_MAX.min(self.poll_delay_seconds + 1);
        let has_changed = self.refusal != refusal;
        self.refusal = refusal;
        has_changed
    }

    /// Why the renewal of the pod's certificate was refused. The refusal of a pod's first certificate is not returned
    /// here, because the pod's status shows that refusal.
    pub fn refusal(&self) -> Option<&str> {
        self.issued.as_ref().and(self.refusal.as_deref())
    }

    /// The data from which the pod's files are rendered: the private key and the chain, or the reason why there is no
    /// certificate yet.
    pub fn data(&self) -> Vec<(String, ByteString)> {
        let entry = |part, text: &str| (self.source.key(part), ByteString(text.into()));
        match (&self.issued, &self.refusal) {
            (Some((key, chain)), _) => vec![entry(Part::Key, key), entry(Part::Chain, chain)],
            (None, Some(reason)) => vec![entry(Part::Refusal, reason)],
            (None, None) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_trust::certificate_pem;

    use super::*;

    fn renewal() -> (Renewal, Entropy) {
        let source = Source {
            key_type: "ED25519".to_owned(),
            ..Source::default()
        };
        (Renewal::new(source), Entropy::from_seed(1))
    }

    /// Delivers a response, and returns whether the pod's data or the refusal changed. The test uses `now` both as the
    /// time since boot and as the wall-clock time.
    fn answer(renewal: &mut Renewal, verdict: Verdict, now: i64) -> bool {
        renewal.on_answered(Some(verdict), now, Timestamp::from_second(now).unwrap())
    }

    /// A verdict that issues a fake certificate: the PKCS #10 request itself. This works because the request also
    /// contains the public key.
    fn issued(request: &[u8], refresh_at: i64) -> Verdict {
        let chain = certificate_pem(request);
        Verdict::Issued { chain, refresh_at }
    }

    #[test]
    fn a_renewal_uses_a_new_key_and_keeps_the_old_certificate_until_it_succeeds() {
        let (mut renewal, entropy) = renewal();
        let first_request = renewal.begin_request(0, &entropy).unwrap();
        assert_eq!(
            renewal.begin_request(99, &entropy),
            None,
            "no request should begin while one is in flight"
        );
        assert!(!answer(&mut renewal, Verdict::Pending, 0));
        assert_eq!(
            renewal.begin_request(1, &entropy).as_ref(),
            Some(&first_request)
        );
        assert!(renewal.data().is_empty());
        assert!(answer(&mut renewal, issued(&first_request, 1_000), 1));
        let files = renewal.data();
        assert_eq!(renewal.begin_request(999, &entropy), None);
        let second_request = renewal.begin_request(1_000, &entropy).unwrap();
        assert_ne!(second_request, first_request);
        assert!(answer(
            &mut renewal,
            Verdict::Refused("no".to_owned()),
            1_000
        ));
        assert_eq!((renewal.refusal(), &renewal.data()), (Some("no"), &files));
        assert_eq!(
            renewal.begin_request(1_010, &entropy).as_ref(),
            Some(&second_request)
        );
        assert!(answer(&mut renewal, issued(&second_request, 0), 1_010));
        assert_ne!(renewal.data(), files);
        assert_eq!(renewal.refusal(), None);
        assert_eq!(renewal.due(), Some(1_070), "expected the minimum delay");
    }

    #[test]
    fn a_certificate_for_another_key_is_not_mounted() {
        let (mut renewal, entropy) = renewal();
        renewal.begin_request(0, &entropy).unwrap();
        assert!(answer(
            &mut renewal,
            issued(&PodKey::ed25519([0; 32]).stub, 9),
            0
        ));
        let keys: Vec<_> = renewal.data().into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, [renewal.source().key(Part::Refusal)]);
    }
}
