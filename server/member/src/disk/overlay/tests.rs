use super::*;
use crate::disk::read_all;
use crate::disk::real::RealDisk;
use crate::metrics::Metrics;
use proptest::prelude::*;
use std::fs;

const FILES: [&str; 5] = ["a", "b", "dir/a", "dir/b", "dir/new/a"];
const DIRS: [&str; 3] = ["", "dir", "dir/new"];

#[derive(Clone, Debug)]
enum Call {
    Create(usize),
    Write(usize, u64, Vec<u8>),
    Rename(usize, usize),
    Remove(usize),
    CreateDir(usize),
    RemoveDir(usize),
}

fn call() -> impl Strategy<Value = Call> {
    let (file, dir) = (|| 0..FILES.len(), || 1..DIRS.len());
    prop_oneof![
        file().prop_map(Call::Create),
        (file(), 0..20u64, prop::collection::vec(any::<u8>(), 0..8))
            .prop_map(|(file, at, bytes)| Call::Write(file, at, bytes)),
        // A rename stays within its directory.
        (0..4usize).prop_map(|file| Call::Rename(file, file ^ 1)),
        file().prop_map(Call::Remove),
        dir().prop_map(Call::CreateDir),
        dir().prop_map(Call::RemoveDir),
    ]
}

async fn make(disk: &dyn Disk, root: &Path, call: Call) -> io::Result<()> {
    let file = |number: usize| root.join(FILES[number]);
    match call {
        Call::Create(number) => disk.create(&file(number)).await.map(drop),
        Call::Write(number, at, bytes) => disk.open(&file(number)).await?.write_at(at, bytes).await,
        Call::Rename(from, to) => disk.rename(&file(from), &file(to)).await,
        Call::Remove(number) => disk.remove(&file(number)).await,
        Call::CreateDir(number) => disk.create_dir(&root.join(DIRS[number])).await,
        Call::RemoveDir(number) => disk.remove(&root.join(DIRS[number])).await,
    }
}

async fn contents(disk: &dyn Disk, root: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for dir in DIRS {
        found.push(format!("{dir}/: {:?}", disk.list(&root.join(dir)).await.ok()));
    }
    for path in FILES {
        let part = disk.read_ranges(vec![(root.join(path), 3, 9)]).await.remove(0).ok();
        found.push(format!("{path}: {part:?} of {:?}", read_all(disk, &root.join(path)).await.ok()));
    }
    found
}

fn populated() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir(root.path().join("dir")).unwrap();
    ["a", "dir/b"].into_iter().for_each(|path| fs::write(root.path().join(path), path.repeat(4)).unwrap());
    root
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn overlay_matches_real_disk_and_leaves_lower_unchanged(calls in prop::collection::vec(call(), 0..20)) {
        let real: Arc<dyn Disk> = Arc::new(RealDisk::start(Metrics::new().disk).unwrap());
        let (overlay, inspected, changed) = (Overlay::on(Arc::clone(&real)), populated(), populated());
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let before = contents(&*real, inspected.path()).await;
            for call in calls {
                let expected = make(&*real, changed.path(), call.clone()).await.map_err(|error| error.kind());
                assert_eq!(make(&*overlay, inspected.path(), call).await.map_err(|error| error.kind()), expected);
            }
            assert_eq!(contents(&*overlay, inspected.path()).await, contents(&*real, changed.path()).await);
            assert_eq!(contents(&*real, inspected.path()).await, before);
        });
    }
}
