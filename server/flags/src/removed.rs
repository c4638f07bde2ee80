//! Flags of etcd 3.4 and 3.5 whose features later versions have removed.

use super::table::Form;

#[derive(Debug)]
pub(super) struct Removed {
    pub(super) name: &'static str,
    pub(super) form: Form,
    /// The value that turns the feature off, and what to use instead of any other. `None` if the flag only tunes a feature.
    pub(super) replacement: Option<(&'static str, &'static str)>,
}

const V3_API: &str = "detcd has no v2 API; configure the clients for the v3 API";

const fn removed(name: &'static str, form: Form, off: &'static str, instead: &'static str) -> Removed {
    Removed { name, form, replacement: Some((off, instead)) }
}

const fn of_proxy(name: &'static str) -> Removed {
    Removed { name, form: Form::Text, replacement: None }
}

pub(super) const FLAGS: &[Removed] = &[
    removed("ca-file", Form::Text, "", "use --trusted-ca-file"),
    removed("debug", Form::Boolean, "false", "use --log-level=debug"),
    removed("enable-v2", Form::Boolean, "false", V3_API),
    removed("experimental-enable-v2v3", Form::Text, "", V3_API),
    removed("log-output", Form::Text, "default", "use --log-outputs"),
    removed("log-package-levels", Form::Text, "", "use --log-level"),
    removed(
        "next-cluster-version-compatible",
        Form::Boolean,
        "false",
        "to downgrade, use `detcd ctl downgrade`",
    ),
    removed("peer-ca-file", Form::Text, "", "use --peer-trusted-ca-file"),
    removed("proxy", Form::Text, "off", "run `detcd gateway` or `detcd grpc-proxy`"),
    of_proxy("proxy-dial-timeout"),
    of_proxy("proxy-failure-wait"),
    of_proxy("proxy-read-timeout"),
    of_proxy("proxy-refresh-interval"),
    of_proxy("proxy-write-timeout"),
];

impl Removed {
    /// `None` if this value asks for nothing.
    pub(super) fn instead_of(&self, text: &str) -> Option<&'static str> {
        self.replacement
            .filter(|(off, _)| !text.is_empty() && !self.form.is_same(off, text))
            .map(|(_, instead)| instead)
    }
}
