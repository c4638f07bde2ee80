//! Suggests the name that a misspelled one was meant to be.

/// Longer names get no suggestion, because the comparison takes quadratic time.
const NAME_BYTES_MAX: usize = 64;

/// The name with the smallest edit distance, if that is at most a third of its length.
pub fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let (distance, known) = names.map(|known| (strsim::levenshtein(name, known), known)).min()?;
    (distance * 3 <= name.len().max(known.len())).then_some(known)
}
