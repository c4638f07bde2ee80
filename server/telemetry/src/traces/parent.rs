//! Parses the W3C `traceparent` header.

/// Whoever called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Parent {
    pub(super) trace: u128,
    pub(super) span: u64,
    pub(super) is_sampled: bool,
}

/// Later versions may say more behind what is known.
const VERSION_MAX: u128 = 0xfe;
/// Flags that the first version has.
const FLAGS_MAX: u128 = 3;

impl Parent {
    /// `version-trace-span-flags`; `None` where it is anything else: the call begins a trace then.
    pub(super) fn parse(text: &str) -> Option<Parent> {
        let mut parts = text.split('-');
        let mut next = |digits| number(parts.next()?, digits);
        let (version, trace, span, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
        let is_first = version == 0;
        if version > VERSION_MAX || is_first && (flags > FLAGS_MAX || parts.next().is_some()) {
            return None;
        }
        let span = u64::try_from(span).ok()?;
        (trace != 0 && span != 0).then_some(Parent { trace, span, is_sampled: flags & 1 == 1 })
    }
}

/// So many hexadecimal digits, none of them a capital.
fn number(text: &str, digits: usize) -> Option<u128> {
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    let is_number = text.len() == digits && text.bytes().all(is_digit);
    is_number.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_parsing_matches_etcd() {
        let (trace, span) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
        for (text, is_sampled) in [
            (format!("00-{trace}-{span}-01"), Some(true)),
            (format!("00-{trace}-{span}-02"), Some(false)),
            (format!("cc-{trace}-{span}-09-more"), Some(true)),
            (format!("00-{trace}-{span}-01-more"), None),
            (format!("00-{trace}-{span}-04"), None),
            (format!("ff-{trace}-{span}-01"), None),
            (format!("00-{}-{span}-01", trace.to_uppercase()), None),
            (format!("00-{}-{span}-01", "0".repeat(32)), None),
            (format!("00-{trace}-{}-01", "0".repeat(16)), None),
            (format!("00-{trace}-+{}-01", &span[1..]), None),
            (format!("00-{trace}"), None),
            (String::new(), None),
        ] {
            assert_eq!(Parent::parse(&text).map(|parent| parent.is_sampled), is_sampled, "{text}");
        }
    }
}
