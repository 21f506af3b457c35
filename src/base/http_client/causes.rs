//! Finds out by type why a request failed.

use std::error::Error;
use std::{fmt, io};

use rustls::{AlertDescription, CertificateError};

/// Whether a request failed because this machine does not trust the server's certificate, or its authority.
pub fn is_untrusted_certificate(error: &(dyn Error + 'static)) -> bool {
    match tls_error_in(error) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => true,
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => {
            matches!(
                other.0.downcast_ref(),
                Some(webpki::Error::CaUsedAsEndEntity)
            )
        }
        _ => false,
    }
}

/// Adds the limit and the remedy to the error of a handshake, if other clients may accept that server. The TLS library
/// takes fewer certificates than Go and OpenSSL do.
pub fn with_tls_limit(error: io::Error) -> io::Error {
    let limit = match tls_error_in(&error) {
        // A server that can sign in none of the offered ways says only this.
        Some(rustls::Error::AlertReceived(AlertDescription::HandshakeFailure)) => {
            "the server has refused the TLS handshake. Its key may be of an unsupported kind, such as P-521. Kagero takes RSA with 2048 to 8192 bits, \
             ECDSA with P-256 or P-384, and Ed25519, in TLS 1.2 or 1.3. Issue its certificate with such a key"
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        )) => {
            "a certificate is signed in an unsupported way, such as with P-521. Kagero takes authorities with RSA of \
             2048 to 8192 bits, with P-256 or P-384 and SHA-256 or SHA-384, and with Ed25519. Issue it from such an authority"
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(other)))
            if matches!(
                other.0.downcast_ref(),
                Some(webpki::Error::CaUsedAsEndEntity)
            ) =>
        {
            "the server's certificate is an authority's (isCA), which Kagero accepts only if that very certificate is \
             trusted. Issue it without isCA, or add it to the trusted ones, such as a caBundle"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), TlsLimit { limit, error })
}

#[derive(Debug)]
struct TlsLimit {
    limit: &'static str,
    error: io::Error,
}

impl fmt::Display for TlsLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The library's own text may list the numbers of all its algorithms.
        f.write_str(self.limit)
    }
}

impl Error for TlsLimit {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.error)
    }
}

fn tls_error_in<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let mut causes = std::iter::successors(Some(error), |&error| cause_of(error));
    causes.find_map(|cause| cause.downcast_ref())
}

/// The `source` of an `io::Error` skips the error that it wraps.
fn cause_of<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}
