//! From when on a member that was started again says that it serves.

use super::counting::counted;
use super::real_disk;
use super::recovery::{Keys, config_in, copy, starting, starting_on};
use futures_util::FutureExt;
use tempfile::TempDir;

/// The WAL records that its last entry is committed only when the next entry is written.
#[tokio::test]
async fn member_is_ready_only_after_applying_acknowledged_writes() {
    let (dir, crashed) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let member = starting(config_in(dir.path())).await.unwrap();
    let keys = Keys::of(&member).await;
    keys.put("key".to_owned(), "value").await;
    copy(dir.path(), crashed.path());
    member.stop().await;
    let (disk, counts) = counted(real_disk());
    let mut config = config_in(dir.path());
    config.data_dir = crashed.path().to_owned();
    let member = starting_on(disk, config).await.unwrap();
    counts.syncs_wait.send_replace(true);
    let handle = member.handle();
    let keys = Keys::of(&member).await;
    assert_eq!(keys.count_here().await.0, 0, "the key is committed already: this test shows nothing");
    let mut serves = Box::pin(handle.serves());
    assert!((&mut serves).now_or_never().is_none(), "clients would miss the key");
    counts.syncs_wait.send_replace(false);
    assert!(serves.await);
    assert_eq!(keys.count_here().await.0, 1);
    member.stop().await;
}
