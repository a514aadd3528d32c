//! Tests the *log format* that each command needs, and whether it is allowed while disks are full.
//! The log format is the region's feature level. `src/properties.rs` and `src/command.rs` list what
//! each one added.

use pi_state::OnFullDisk::{Allowed, Refused};
use pi_state::{CommandKind, NEWEST_FORMAT, PodReport, SealedPayload};
use pi_types::docker_config::Summary;
use pi_types::{Namespace, Uid};

use crate::region::{self, create, create_with, delete, put_credential, redate, update, user};
use crate::support::{access_key, parse, payload, uid};

fn report(instance: Option<Uid>) -> CommandKind {
    let report = Box::new(PodReport { instance, status: Default::default(), events: Vec::new() });
    CommandKind::SetPodStatus { namespace: Namespace::default(), name: parse("p1"), uid: uid(1), report }
}

#[test]
fn a_command_needs_the_first_format_that_can_express_it() {
    let with_summary = SealedPayload { summary: Some(Summary::default()), ..payload(uid(1), 1, 10, 38) };
    let revoke =
        |keep_an_operator| CommandKind::DeleteCredential { access_key_id: access_key(1), keep_an_operator };

    for (kind, format, on_full_disk) in [
        (create(1), 2, Refused),
        (create_with(1, with_summary), 7, Refused),
        (update(1, 2), 2, Refused),
        (redate(1, 2), 10, Refused),
        (delete(1), 2, Allowed),
        (put_credential(1, user("acme", "admin")), 2, Refused),
        (put_credential(1, user("acme", "pull")), 7, Refused),
        (put_credential(1, user("acme", "pull,manage")), 8, Refused),
        (revoke(false), 2, Allowed),
        (revoke(true), 8, Allowed),
        (region::revoke(1, 2, 3, false), 11, Allowed),
        (CommandKind::ReportBackup { data_ms: 1 }, 11, Allowed),
        (report(None), 3, Refused),
        (report(Some(uid(1))), 4, Refused),
        (CommandKind::RaiseFormat { format: 2 }, 5, Allowed),
        (CommandKind::RaiseFormat { format: u32::MAX }, NEWEST_FORMAT, Allowed),
    ] {
        let properties = kind.properties();
        assert_eq!((properties.format, properties.on_full_disk), (format, on_full_disk), "{kind:?}");
    }
}
