//! The faults that are aimed at calls.

use crate::client::{SECOND, run};
use detcd_harness::{ConnectOptions, Fault};
use etcd_client::WatchOptions;
use tokio::time::sleep;

#[test]
fn write_is_applied_despite_lost_response() {
    run(&[Fault::lose_response("app")], async |node| {
        let mut client = node.client().await;
        sleep(2 * SECOND).await;
        assert_eq!(client.get("key", None).await?.count(), 0);
        assert!(client.put("key", "", None).await.is_err());
        client.put("key", "", None).await?;
        assert_eq!(client.get("key", None).await?.kvs()[0].version(), 2);
        Ok(())
    });
}

#[test]
fn delayed_write_overwrites_later_write() {
    run(&[Fault::delay_write("app", 2 * SECOND)], async |node| {
        let mut client = node.client().await;
        sleep(2 * SECOND).await;
        assert!(client.put("key", "first", None).await.is_err());
        client.put("key", "second", None).await?;
        for value in ["second", "first"] {
            assert_eq!(client.get("key", None).await?.kvs()[0].value_str()?, value);
            sleep(3 * SECOND).await;
        }
        Ok(())
    });
}

#[test]
fn stream_reset_and_lease_revocation_are_injected() {
    run(&[Fault::reset_stream("app", 2), Fault::revoke_lease("app")], async |node| {
        let mut client = node.client().await;
        let lease = client.lease_grant(60, None).await?.id();
        sleep(2 * SECOND).await;
        assert_eq!(client.lease_time_to_live(lease, None).await?.ttl(), -1);
        let mut watch = client.watch("key", None).await?;
        assert!(watch.message().await?.unwrap().created());
        client.put("key", "", None).await?;
        assert!(watch.message().await?.unwrap().events().len() == 1 && watch.message().await.is_err());
        Ok(())
    });
}

#[test]
fn resumed_watch_fails_on_compacted_revision() {
    run(&[Fault::compact_before_resume("app")], async |node| {
        let (mut client, from_start) =
            (node.client().await, Some(WatchOptions::new().with_start_revision(1)));
        let mut watch = client.watch("key", from_start.clone()).await?;
        client.put("other", "", None).await?;
        assert!(watch.message().await?.unwrap().created() && watch.message().await.is_err());
        let mut watch = client.watch("key", from_start).await?;
        watch.message().await?;
        assert_eq!(watch.message().await?.unwrap().compact_revision(), 2);
        Ok(())
    });
}

#[test]
fn member_restart_ends_streams_and_resumes_service() {
    run(&[Fault::restart("m0")], async |node| {
        let mut client = node.client_with(&node.endpoints()[..1], ConnectOptions::new()).await;
        let mut watch = client.watch("key", None).await?;
        assert!(watch.message().await?.unwrap().created() && watch.message().await.is_err());
        sleep(8 * SECOND).await;
        client.put("key", "", None).await.map(drop)
    });
}
