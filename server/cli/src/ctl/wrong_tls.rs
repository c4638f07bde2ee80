//! What a connection fails with where flags and member do not agree about TLS, and what to give instead. Waiting mends none
//! of it.

/// By a part of the reason, in the words of the libraries.
const ADVICE: &[(&str, &str)] = &[
    ("alert: CertificateRequired", "the member wants a certificate: give --cert and --key"),
    ("alert: CertificateRevoked", "the certificate of --cert was revoked: give another one"),
    ("alert: CertificateExpired", "the time of the certificate of --cert is over: give a newer one"),
    ("alert: CertificateUnknown", REFUSED),
    ("alert: BadCertificate", REFUSED),
    ("alert: UnsupportedCertificate", REFUSED),
    ("alert: UnknownCA", REFUSED),
    ("alert: AccessDenied", REFUSED),
    ("frame with invalid size", "the member speaks TLS: give its endpoint with https://"),
    ("InvalidContentType", "the member speaks no TLS: give its endpoint with http://"),
    ("UnknownIssuer", "give --cacert with the certificate of who issued the member's"),
    ("invalid peer certificate", "the member's certificate is not good for this endpoint, or not any more"),
];
const REFUSED: &str =
    "the member wants a certificate that its --trusted-ca-file knows: give --cert and --key";

/// What to do about it, where TLS is the reason.
pub(super) fn advice(reason: &str) -> Option<&'static str> {
    ADVICE.iter().find(|(part, _)| reason.contains(part)).map(|(_, advice)| *advice)
}
