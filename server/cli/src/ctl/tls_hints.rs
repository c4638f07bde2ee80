//! Hints for connection errors caused by a TLS misconfiguration, which retrying cannot fix.

/// By a part of the reason, in the words of the libraries.
const ADVICE: &[(&str, &str)] = &[
    ("alert: CertificateRequired", "the server requires a client certificate (mTLS); pass --cert and --key"),
    ("alert: CertificateRevoked", "the client certificate is revoked; pass another one with --cert"),
    ("alert: CertificateExpired", "the client certificate has expired; pass a renewed one with --cert"),
    ("alert: CertificateUnknown", REFUSED),
    ("alert: BadCertificate", REFUSED),
    ("alert: UnsupportedCertificate", REFUSED),
    ("alert: UnknownCA", REFUSED),
    ("alert: AccessDenied", REFUSED),
    ("frame with invalid size", "the server uses TLS; use an https:// endpoint"),
    ("InvalidContentType", "the server does not use TLS; use an http:// endpoint"),
    ("UnknownIssuer", "pass --cacert with the CA that issued the server certificate"),
    ("invalid peer certificate", "check the server certificate's host names and validity period"),
];
const REFUSED: &str =
    "the server requires a client certificate signed by a CA in its --trusted-ca-file; pass --cert and --key";

/// What to do about it, where TLS is the reason.
pub(crate) fn advice(reason: &str) -> Option<&'static str> {
    ADVICE.iter().find(|(part, _)| reason.contains(part)).map(|(_, advice)| *advice)
}
