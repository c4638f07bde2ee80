//! Flags for client and peer TLS, HTTP access control and authentication.

use super::{Flag, Form, number, works};

pub(super) const FLAGS: &[Flag] = &[
    works("cert-file", Form::Text, "", "TLS certificate file presented to clients"),
    works("key-file", Form::Text, "", "Private key file for --cert-file"),
    works(
        "client-cert-auth",
        Form::Boolean,
        "false",
        "Require a client certificate signed by a trusted CA (mTLS)",
    ),
    works(
        "client-cert-file",
        Form::Text,
        "",
        "Client certificate file for the member's own connections to its client port; validated but never \
         used, because detcd makes none",
    ),
    works("client-key-file", Form::Text, "", "Private key file for --client-cert-file"),
    works("client-crl-file", Form::Text, "", "Certificate revocation list (CRL) for client certificates"),
    works(
        "client-cert-allowed-hostname",
        Form::List,
        "",
        "Accept only client certificates that are valid for one of these host names",
    ),
    works(
        "trusted-ca-file",
        Form::Text,
        "",
        "CA file for verifying clients; setting it requires client certificates",
    ),
    works(
        "auto-tls",
        Form::Boolean,
        "false",
        "Encrypt client traffic with a generated self-signed certificate",
    ),
    works("peer-cert-file", Form::Text, "", "TLS certificate file presented to peers"),
    works("peer-key-file", Form::Text, "", "Private key file for --peer-cert-file"),
    works(
        "peer-client-cert-auth",
        Form::Boolean,
        "false",
        "Require a peer certificate signed by a trusted CA (mTLS)",
    ),
    works(
        "peer-client-cert-file",
        Form::Text,
        "",
        "Certificate file for outgoing peer connections; defaults to --peer-cert-file",
    ),
    works("peer-client-key-file", Form::Text, "", "Private key file for --peer-client-cert-file"),
    works(
        "peer-trusted-ca-file",
        Form::Text,
        "",
        "CA file for verifying peers; setting it requires peer certificates",
    ),
    works(
        "peer-cert-allowed-cn",
        Form::List,
        "",
        "Accept only peer certificates with one of these common names",
    ),
    works(
        "peer-cert-allowed-hostname",
        Form::List,
        "",
        "Accept only peer certificates that are valid for one of these host names",
    ),
    works(
        "peer-auto-tls",
        Form::Boolean,
        "false",
        "Encrypt peer traffic with a generated self-signed certificate; does not authenticate peers",
    ),
    works("self-signed-cert-validity", number("years"), "1", "Validity of generated certificates in years"),
    works("peer-crl-file", Form::Text, "", "Certificate revocation list (CRL) for peer certificates"),
    works(
        "cipher-suites",
        Form::List,
        "",
        "TLS 1.2 cipher suites to enable; empty enables all supported suites",
    ),
    works(
        "cors",
        Form::Text,
        "*",
        "Origins allowed to make cross-origin requests (CORS); empty or * allows all",
    ),
    works(
        "host-whitelist",
        Form::Text,
        "*",
        "Host header values accepted in plaintext HTTP requests; empty or * allows all",
    ),
    works("tls-min-version", Form::Text, "TLS1.2", "Minimum TLS version: TLS1.2 or TLS1.3"),
    works("tls-max-version", Form::Text, "", "Maximum TLS version: TLS1.2 or TLS1.3; empty means TLS1.3"),
];

pub(super) const AUTH: &[Flag] = &[
    works("auth-token", Form::Text, "simple", "Token type and options: simple, or jwt,option=value,..."),
    works(
        "bcrypt-cost",
        number("rounds, as a power of two"),
        "10",
        "bcrypt cost for password hashes, from 4 to 31",
    ),
    works("auth-token-ttl", number("seconds"), "300", "Lifetime of a simple token in seconds"),
    works(
        "root-password",
        Form::Secret,
        "",
        "Enable authentication in a new cluster, with this password for the root user",
    ),
    works("root-password-file", Form::Text, "", "File with the value of --root-password"),
    works(
        "auth-lockout",
        Form::Duration,
        "0s",
        "Maximum time that a user is locked out after repeated wrong passwords; 0s disables lockout",
    ),
    works(
        "auth-audit",
        Form::Boolean,
        "false",
        "Log logins, administrative requests and rejected requests with the user and remote address",
    ),
];
