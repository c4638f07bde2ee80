//! The calls that `detcd migrate` uses to read and set the write gate, and to make a member bind etcd's
//! addresses.

use super::{CallMetadata, Service};
use crate::clock::steady_ms;
use crate::disk::{Context, DiskError};
use crate::pb::detcdpb::{GateRequest, GateResponse, GateValue, HoldAddressesResponse};
use crate::take_over::{AddressRequest, Addresses};
use crate::wire::error::status;
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::request::{AlarmRequest, RequestError};
use futures_util::stream::{self, BoxStream, StreamExt};
use std::sync::Arc;
use tonic::Status;

const POLL_MS: u64 = 5;

impl Service {
    pub(super) async fn read_or_set_gate(
        &self,
        metadata: CallMetadata,
        request: GateRequest,
    ) -> Result<GateResponse, Status> {
        self.administrator(metadata.clone()).await?;
        let alarms = match request.wanted {
            None => self.call(metadata, AlarmRequest::List(None)).await?.response,
            Some(wanted) => {
                let phase = Phase::of_number(wanted.phase)
                    .ok_or_else(|| Status::invalid_argument(format!("unknown phase {}", wanted.phase)))?;
                let alarm = Gate { phase, attempt: wanted.attempt }.to_alarm();
                self.call(metadata, AlarmRequest::Activate(alarm)).await?.response
            }
        };
        let diagnostics = Arc::clone(&self.member.diagnostics);
        if request.is_trial {
            diagnostics.timeline().trial_ms = Some(steady_ms());
        }
        let list = move || diagnostics.host.get().map(|(host, _)| host.other_listeners()).unwrap_or_default();
        let other_listeners = if request.lists_listeners {
            self.member.run_on_reader(list).await.map_err(status)?
        } else {
            Default::default()
        };
        let take_over = self.member.take_over();
        // The alarm request above brought this member up to date, so the local gate is current.
        let gate = alarms.into_iter().find_map(Gate::of_alarm).or(take_over.gate()).unwrap_or_default();
        let (take_over_urls, addresses) = take_over.reported();
        Ok(GateResponse {
            gate: Some(GateValue { phase: gate.phase as u32, attempt: gate.attempt }),
            cluster_id: self.member.cluster_id().0,
            take_over_urls,
            holds_addresses: matches!(addresses, Addresses::Held | Addresses::Served),
            serves_addresses: addresses == Addresses::Served,
            disk_bytes: if request.measures_disk { self.disk_bytes().await.unwrap_or(0) } else { 0 },
            other_listeners: other_listeners.certain,
            possible_listeners: other_listeners.possible,
            takes_password_hashes: true,
        })
    }

    /// The size on disk of the values and the index, without the WAL. Comparable to the size of etcd's
    /// database file.
    async fn disk_bytes(&self) -> Result<u64, DiskError> {
        let Some((_, files)) = self.member.diagnostics.host.get() else { return Ok(0) };
        let (dir, mut size_bytes) = (files.snap.with_file_name("values"), 0);
        for name in files.disk.list(&dir).await.context("list", &dir)? {
            // The file may have been garbage-collected since the listing.
            if !name.starts_with("reserve-")
                && let Ok(file) = files.disk.open(&dir.join(name)).await
            {
                size_bytes += file.length().await.unwrap_or(0);
            }
        }
        Ok(size_bytes)
    }

    /// Streams the result of binding the addresses whenever it changes.
    pub(super) fn hold_addresses_for(
        &self,
        attempt: u32,
    ) -> BoxStream<'static, Result<HoldAddressesResponse, Status>> {
        let open = (self.clone(), self.member.take_over().request(attempt), None);
        let next = move |(service, request, last): (
            Service,
            AddressRequest,
            Option<HoldAddressesResponse>,
        )| async move {
            let member = &service.member;
            loop {
                if member.take_over().gate().is_some_and(|gate| gate.attempt > attempt) {
                    return Ok(None);
                }
                let response = match member.take_over().reported().1 {
                    Addresses::Released => None,
                    Addresses::Unavailable(error) => Some(HoldAddressesResponse { error }),
                    Addresses::Held | Addresses::Served => Some(HoldAddressesResponse::default()),
                };
                if let Some(response) = response.filter(|response| last.as_ref() != Some(response)) {
                    return Ok(Some((response.clone(), (service, request, Some(response)))));
                }
                tokio::select! {
                    biased;
                    () = member.stopped() => return Err(status(RequestError::Stopped)),
                    () = member.clock.sleep_until(member.clock.now().plus_ms(POLL_MS)) => {}
                }
            }
        };
        stream::try_unfold(open, next).boxed()
    }
}
