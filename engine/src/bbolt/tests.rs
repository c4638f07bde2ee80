//! Tests of the exact page layout, round trips and corrupt files.

use super::page::{HEADER_BYTES, META_BYTES};
use super::*;

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Builds a file with these buckets.
fn file(buckets: &[(&str, Entries)]) -> Vec<u8> {
    let write = |mut pages: Pages| {
        let roots: Vec<(&[u8], u64)> = buckets
            .iter()
            .map(|(name, entries)| {
                let mut tree = TreeWriter::default();
                for (key, value) in entries {
                    tree.put(&mut pages, key, value.len(), |out| out.extend_from_slice(value));
                }
                (name.as_bytes(), tree.finish(&mut pages))
            })
            .collect();
        let root = write_root(&mut pages, &roots);
        (root, pages.count(), pages.take())
    };
    let (root, count, _) = write(Pages::counted());
    let (written_root, written_count, bytes) = write(Pages::written());
    assert_eq!((written_root, written_count), (root, count));
    let file = [meta_pages(root, count), bytes].concat();
    assert_eq!(file.len() as u64, count * PAGE_BYTES as u64);
    file
}

fn read(file: &[u8]) -> Result<Vec<(String, Entries)>, Damage> {
    let damaged = |error| match error {
        ReadError::Damaged(damage) => damage,
        ReadError::Source(never) => match never {},
    };
    let mut reader = Reader::open(file, file.len() as u64).map_err(damaged)?;
    let mut found = Vec::new();
    for (name, bucket) in reader.buckets().map_err(damaged)? {
        let mut entries = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            entries.push((key.to_vec(), value.to_vec()));
            Ok(())
        };
        reader.walk(&bucket, &mut visit).map_err(damaged)?;
        found.push((String::from_utf8_lossy(&name).into_owned(), entries));
    }
    Ok(found)
}

fn numbered(count: u32, value_bytes: usize) -> Entries {
    (0..count).map(|number| (number.to_be_bytes().to_vec(), vec![number as u8; value_bytes])).collect()
}

#[test]
fn file_has_exact_layout() {
    let file = file(&[("b", vec![(b"k".to_vec(), b"val".to_vec()), (b"l".to_vec(), Vec::new())])]);
    assert_eq!(file.len(), 4 * PAGE_BYTES);
    let zeros = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    let leaf = &file[2 * PAGE_BYTES..3 * PAGE_BYTES];
    let expected = [
        &b"\x02\0\0\0\0\0\0\0\x02\0\x02\0\0\0\0\0"[..],
        b"\0\0\0\0\x20\0\0\0\x01\0\0\0\x03\0\0\0",
        b"\0\0\0\0\x14\0\0\0\x01\0\0\0\0\0\0\0",
        b"kvall",
    ];
    assert_eq!(leaf[..53], expected.concat());
    assert!(zeros(&leaf[53..]));
    let root = &file[3 * PAGE_BYTES..];
    let expected = [
        &b"\x03\0\0\0\0\0\0\0\x02\0\x01\0\0\0\0\0"[..],
        b"\x01\0\0\0\x10\0\0\0\x01\0\0\0\x10\0\0\0",
        b"b\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
    ];
    assert_eq!(root[..49], expected.concat());
    let meta = &file[..PAGE_BYTES];
    let expected = [
        &b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0"[..],
        b"\xed\xda\x0c\xed\x02\0\0\0\0\x10\0\0\0\0\0\0",
        b"\x03\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
        b"\xff\xff\xff\xff\xff\xff\xff\xff\x04\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0",
    ];
    assert_eq!(meta[..HEADER_BYTES + META_BYTES], expected.concat());
    assert!(zeros(&meta[HEADER_BYTES + META_BYTES + 8..]));
}

#[test]
fn buckets_round_trip() {
    let buckets = vec![
        ("empty", Vec::new()),
        ("large", numbered(3, 100_000)),
        ("many", numbered(40_000, 20)),
        ("one", numbered(1, 0)),
    ];
    let file = file(&buckets);
    let mut reader = Reader::open(&file[..], file.len() as u64).unwrap();
    for ((_, bucket), (_, entries)) in reader.buckets().unwrap().iter().zip(&buckets) {
        for (key, value) in entries.iter().step_by(1 + entries.len() / 3000) {
            assert_eq!(reader.get(bucket, key).unwrap().as_ref(), Some(value));
            assert_eq!(reader.get(bucket, &[&key[..], b"!"].concat()), Ok(None));
        }
    }
    let expected: Vec<(String, Entries)> =
        buckets.into_iter().map(|(name, entries)| (name.to_owned(), entries)).collect();
    assert_eq!(read(&file), Ok(expected));
    assert_eq!(read(&super::tests::file(&[])), Ok(Vec::new()));
}

#[test]
fn file_overhead_is_small_for_any_value_size() {
    for value_bytes in [300, 1400, 2100, 4096, 6200, 8200, 40_000] {
        let entries = numbered(200, value_bytes);
        let file = file(&[("b", entries.clone())]);
        let limit_bytes = 200 * (value_bytes + 20) * 8 / 7 + 8 * PAGE_BYTES;
        assert!(file.len() <= limit_bytes, "values of {value_bytes} bytes took {} bytes", file.len());
        assert_eq!(read(&file), Ok(vec![("b".to_owned(), entries)]));
    }
}

#[test]
fn inline_bucket_is_read() {
    let mut file = file(&[("b", vec![(b"k".to_vec(), b"v".to_vec())])]);
    let root = 3 * PAGE_BYTES;
    // Make the bucket inline: its header is followed by a leaf with one entry.
    let leaf = file[2 * PAGE_BYTES..2 * PAGE_BYTES + 34].to_vec();
    file[root + 28] = 16 + 34;
    file[root + 33] = 0;
    file[root + 49..root + 49 + 34].copy_from_slice(&leaf);
    assert_eq!(read(&file), Ok(vec![("b".to_owned(), vec![(b"k".to_vec(), b"v".to_vec())])]));
}

#[test]
fn second_meta_is_used_if_first_is_corrupt() {
    let entries = vec![("b", numbered(3, 5))];
    let mut file = file(&entries);
    file[20] ^= 1;
    assert_eq!(read(&file), Ok(vec![("b".to_owned(), numbered(3, 5))]));
    file[PAGE_BYTES + 60] ^= 1;
    let damage = read(&file).expect_err("both meta pages are corrupt");
    assert_eq!(damage.to_string(), "page 0: bbolt format version 2 expected, 3 found");
}

#[test]
fn error_names_damaged_page() {
    let whole = file(&[("b", numbered(400, 20))]);
    let with = |at: usize, byte: u8| {
        let mut file = whole.clone();
        file[at] = byte;
        read(&file).expect_err("a damaged page").to_string()
    };
    // The first leaf is page 2. Corrupt its ID, its type, its first value's length and its element count.
    assert_eq!(with(2 * PAGE_BYTES, 9), "page 2: page header has the wrong page ID 9");
    assert_eq!(with(2 * PAGE_BYTES + 8, 4), "page 2: expected a leaf or branch page, found page kind 0x4");
    let beyond = "page 2: bytes 1652 to 4278191752 are out of range for a page of 4096 bytes";
    assert_eq!(with(2 * PAGE_BYTES + HEADER_BYTES + 15, 0xff), beyond);
    assert_eq!(with(2 * PAGE_BYTES + 11, 0xff), "page 2: key 102 is out of order");
    assert_eq!(with(2 * PAGE_BYTES + 12, 200), "page 2: invalid overflow of 200 pages in a file of 8 pages");
    let cut = read(&whole[..whole.len() - 1]).expect_err("a short file").to_string();
    assert_eq!(cut, "page 7: file is truncated: 8 pages expected, 7 found");
    assert_eq!(read(&[]).expect_err("an empty file").to_string(), "page 0: file is truncated at 0 bytes");
}

#[test]
fn truncated_inline_bucket_is_rejected() {
    let with = |count: u8, length: usize| {
        let mut file = file(&[("b", vec![(b"k".to_vec(), b"v".to_vec())])]);
        let root = 3 * PAGE_BYTES;
        let leaf = file[2 * PAGE_BYTES..2 * PAGE_BYTES + length].to_vec();
        file[root + 28] = 16 + length as u8;
        file[root + 33] = 0;
        file[root + 49..root + 49 + length].copy_from_slice(&leaf);
        file[root + 49 + 10] = count;
        read(&file).map_err(|damage| damage.to_string())
    };
    assert_eq!(with(0, 16), Ok(vec![("b".to_owned(), Vec::new())]));
    assert_eq!(with(0, 15), Err("page 3: inline bucket is truncated".to_owned()));
    assert_eq!(with(1, 31), Err("page 3: element 0 extends past the end of the page".to_owned()));
    assert_eq!(with(1, 32), Err("page 3: bytes 32 to 33 are out of range for a page of 32 bytes".to_owned()));
    assert_eq!(with(2, 34), Err("page 3: element 1 extends past the end of the page".to_owned()));
}

#[test]
fn newer_meta_is_used_and_validated() {
    let whole = file(&[("b", numbered(3, 5))]);
    let root = whole[16 + 16];
    let with = |page: usize, page_bytes: u32, root: u8, txid: u64| {
        let mut file = whole.clone();
        let meta = page::Meta { page_bytes, root: root.into(), page_count: 4, txid };
        let meta = meta.encode(page as u64);
        file[page * PAGE_BYTES..page * PAGE_BYTES + meta.len()].copy_from_slice(&meta);
        read(&file).map_err(|damage| damage.to_string())
    };
    let right = Ok(vec![("b".to_owned(), numbered(3, 5))]);
    let wrong = Err("page 2: \"\\\\x00\\\\x00\\\\x00\\\\x00\" is not a bucket".to_owned());
    // The meta page with the higher transaction ID is used, whichever comes first.
    assert_eq!(with(0, 4096, root, 99), right);
    assert_eq!(with(1, 4096, 2, 0), right);
    assert_eq!(with(0, 4096, 2, 99), wrong);
    assert_eq!(with(1, 4096, 2, 99), wrong);
    for page_bytes in [0, 512, 4097, 1 << 25] {
        assert_eq!(
            with(0, page_bytes, root, 99),
            Err(format!("page 0: invalid page size of {page_bytes} bytes"))
        );
    }
}

/// Checks that an oversized page is rejected before it is read. The declared file length is large enough, as
/// with a sparse file, but the buffer has only the first pages, so reading the page would panic.
#[test]
fn page_above_2_gib_is_rejected_unread() {
    let page_count = 1 << 21;
    for overflow in [1_u32 << 19, 1 << 20] {
        let mut file = [meta_pages(2, page_count), file(&[]).split_off(2 * PAGE_BYTES)].concat();
        file[2 * PAGE_BYTES + 12..][..4].copy_from_slice(&overflow.to_le_bytes());
        let mut reader =
            Reader::open(&file[..], page_count * PAGE_BYTES as u64).expect("the meta pages are valid");
        let problem = format!("invalid overflow of {overflow} pages in a file of {page_count} pages");
        assert_eq!(reader.buckets(), Err(ReadError::Damaged(Damage { page: 2, problem })));
    }
}

#[test]
fn too_deep_tree_is_rejected() {
    let levels = |count: u64| {
        let mut file = meta_pages(2, count + 3);
        for page in 2..count + 2 {
            let mut branch = Vec::new();
            page::put_header(
                &mut branch,
                page::Header { page, kind: page::kind::BRANCH, count: 1, overflow: 0 },
            );
            branch.extend([[0; 8], (page + 1).to_le_bytes()].concat());
            branch.resize(PAGE_BYTES, 0);
            file.extend(branch);
        }
        let mut leaf = Vec::new();
        let page = count + 2;
        page::put_header(&mut leaf, page::Header { page, kind: page::kind::LEAF, count: 0, overflow: 0 });
        leaf.resize(PAGE_BYTES, 0);
        file.extend(leaf);
        read(&file).map_err(|damage| damage.to_string())
    };
    assert_eq!(levels(31), Ok(Vec::new()));
    assert_eq!(levels(32), Err("page 33: tree is deeper than 32 levels".to_owned()));
}

#[test]
fn page_cycle_is_rejected() {
    let mut file = file(&[("b", numbered(400, 20))]);
    // The branch above the leaves refers to itself.
    let branch = (2..8).find(|page| file[page * PAGE_BYTES + 8] == 1).expect("400 entries have a branch");
    file[branch * PAGE_BYTES + HEADER_BYTES + 8] = branch as u8;
    let damage = read(&file).expect_err("a cycle").to_string();
    assert!(damage.ends_with("this page or another is referenced more than once"), "{damage}");
}

#[test]
fn bit_flips_never_panic() {
    let whole = file(&[("a", numbered(1, 3)), ("b", numbered(300, 20))]);
    for at in (0..whole.len()).filter(|at| at % PAGE_BYTES < 600) {
        for bit in [0, 3, 7] {
            let mut file = whole.clone();
            file[at] ^= 1 << bit;
            drop(read(&file));
        }
    }
}
