//! Key ranges for `--prefix` and `--from-key`.

use super::args::{Given, Word};
use super::failure::Failure;

/// Where the keys end that begin so; `\0` where nothing is behind them.
pub(super) fn end_of_prefix(prefix: &[u8]) -> Word {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    b"\0".to_vec()
}

/// The key and range end that cover a prefix.
pub(super) fn prefix_range(prefix: &[u8]) -> (Word, Word) {
    (if prefix.is_empty() { vec![0] } else { prefix.to_vec() }, end_of_prefix(prefix))
}

/// The first key of a range and its end, as `--prefix` and `--from-key` and a second word say; the end is empty for one key.
pub(super) fn range(given: &Given) -> Result<(Word, Word), Failure> {
    let (is_prefix, is_from_key) = (given.is_on("prefix"), given.is_on("from-key"));
    if is_prefix && is_from_key {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Failure::bad_arguments(text));
    }
    let key = given.plain[0].clone();
    match given.plain.get(1) {
        Some(_) if is_prefix || is_from_key => Err(Failure::bad_arguments(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        )),
        Some(end) => Ok((key, end.clone())),
        None if key.is_empty() && (is_prefix || is_from_key) => Ok((b"\0".to_vec(), b"\0".to_vec())),
        None if is_prefix => Ok((key.clone(), end_of_prefix(&key))),
        None if is_from_key => Ok((key, b"\0".to_vec())),
        None => Ok((key, Word::new())),
    }
}

#[cfg(test)]
mod tests {
    use super::end_of_prefix;

    #[test]
    fn prefix_end_increments_last_byte() {
        for (prefix, end) in [(&b"ab"[..], &b"ac"[..]), (b"a\xff", b"b"), (b"\xff\xff", b"\0"), (b"", b"\0")]
        {
            assert_eq!(end_of_prefix(prefix), end);
        }
    }
}
