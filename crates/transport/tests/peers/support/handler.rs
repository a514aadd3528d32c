//! Stands in for a node's operations, with fixed answers.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::BoxFuture;
use pi_proto::admin::v1::StatusResponse;
use pi_proto::raft::v1::SearchAuditResponse;
use pi_transport::{AuditSearch, IncomingData, OperationsHandler, StatusDetail};

#[derive(Default)]
pub struct FakeHandler {
    pub drained: AtomicBool,
    pub disk_full: AtomicBool,
    pub room_checked: AtomicBool,
}

impl OperationsHandler for FakeHandler {
    fn status(&self, detail: StatusDetail) -> Result<StatusResponse, String> {
        let (version, drained) = (format!("{detail:?}"), self.drained.load(Relaxed));
        Ok(StatusResponse { node_id: 42, version, drained, ..StatusResponse::default() })
    }

    fn is_link_down(&self, _: u64) -> bool {
        false
    }

    fn client_address(&self) -> String {
        "127.0.0.1:1".to_owned()
    }

    fn clock_ms(&self) -> i64 {
        1_234
    }

    fn drain(&self) {
        self.drained.store(true, Relaxed);
    }

    fn undrain(&self) {
        self.drained.store(false, Relaxed);
    }

    fn search_audit(&self, search: AuditSearch) -> BoxFuture<'_, SearchAuditResponse> {
        Box::pin(async move { SearchAuditResponse { page: None, next: Some(search.from) } })
    }

    fn has_room(&self, _: IncomingData) -> Result<(), String> {
        self.room_checked.store(true, Relaxed);
        if self.disk_full.load(Relaxed) { Err("0 bytes are free".to_owned()) } else { Ok(()) }
    }
}
