//! Rewrites integers that have a fraction or an exponent. Go's decoder accepts them in strings and as enums, and prost-reflect
//! does not.

use prost_reflect::Kind;
use serde_json::Value;

/// The digits of `u64::MAX`.
const DIGITS_MAX: usize = 20;

pub(super) fn normalize(value: &mut Value, kind: &Kind) {
    match (&mut *value, kind) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| normalize(item, kind)),
        (Value::Object(fields), Kind::Message(message)) => {
            for (name, value) in fields {
                if let Some(field) =
                    message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))
                {
                    normalize(value, &field.kind());
                }
            }
        }
        (Value::String(text), Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64) => {
            if let Some(plain) = plain(text) {
                *text = plain;
            }
        }
        (Value::Number(number), Kind::Enum(_)) => {
            if let Some(Ok(number)) = plain(&number.to_string()).map(|plain| plain.parse::<i32>()) {
                *value = number.into();
            }
        }
        _ => {}
    }
}

/// `None` unless it is a whole number. It moves digits, because a lease ID does not fit in a float.
fn plain(text: &str) -> Option<String> {
    text.parse::<serde_json::Number>().ok()?;
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let digits = digits.trim_end_matches('0');
    if digits.is_empty() {
        return Some("0".to_owned());
    }
    let zeros = whole.len().checked_add_signed(exponent.parse().ok()?)?.checked_sub(digits.len())?;
    (zeros <= DIGITS_MAX).then(|| [sign, digits, &"0".repeat(zeros)].concat())
}

#[cfg(test)]
mod tests {
    use crate::json::{Described, message, text};

    #[test]
    fn whole_numbers_are_read_exactly_in_any_notation() {
        let txn = Described::of_all().method("etcdserverpb.KV/Txn").input();
        let read = |limit: &str, order: &str| {
            let range = format!(r#"{{"key":"1e00","limit":"{limit}","sortOrder":{order}}}"#);
            let body = format!(r#"{{"success":[{{"request_range":{range}}}]}}"#);
            message(txn.clone(), body.as_bytes()).ok().map(|message| text(&message))
        };
        for (written, plain) in [
            ("60.0", "60"),
            ("-0.15E+3", "-150"),
            ("1200e-2", "12"),
            ("0e-9", "0"),
            ("9.223372036854775807e18", "9223372036854775807"),
        ] {
            assert_eq!(read(written, "2.0").unwrap(), read(plain, "2").unwrap(), "{written}");
        }
        for invalid in ["1.5", "1e-1", "1e19", "1e300", "1.", ".0", "e", "", " 1.0", "1.0 "] {
            assert_eq!(read(invalid, "2"), None, "{invalid}");
        }
        assert_eq!(read("1", "1.5"), None);
    }
}
