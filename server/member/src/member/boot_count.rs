//! Records a start in the data directory, even on a full disk.

use crate::storage::data_dir::{DataDir, DataDirError, Meta};
use crate::storage::value_store::ValueStore;

/// Increments the boot count, using the reserve if the disk is full. This also raises the directory's format,
/// which must precede the first manifest.
pub(super) async fn count_boot(
    data_dir: &DataDir,
    meta: Meta,
    store: &ValueStore,
) -> Result<Meta, DataDirError> {
    match data_dir.count_boot(meta).await {
        Err(DataDirError::Disk(error)) if error.is_no_room() => {
            let released = store.reserve.release().await?;
            let counted = data_dir.count_boot(meta).await;
            // Restore the reserve at once. Otherwise another writer could take the space that the next start
            // needs.
            drop(released);
            store.reserve.restore().await?;
            counted
        }
        counted => counted,
    }
}
