//! Tests that a backup round-trips, and that corruption is detected.

use pi_raft::store::Store as _;
use pi_raft::types::{LogId, Member};
use pi_raft::{StoreId, rebootstrap};
use pi_storage::memory::MemoryStore;

use super::*;

/// A store that holds a small state.
fn store() -> std::sync::Arc<MemoryStore> {
    let store = std::sync::Arc::new(MemoryStore::new());
    let entry = pi_raft::types::Entry {
        log_id: LogId::new(1.into(), 0),
        payload: pi_raft::types::EntryPayload::Blank,
    };
    let record = pi_raft::store::LogRecord { index: 0, term: 1, bytes: codec::encode_entry(&entry) };
    store.append(&[record]).unwrap();
    let member = Member { store: StoreId::from_bytes([3; 16]), ..Member::default() };
    rebootstrap::run(store.clone(), 1, [(1, member)].into()).unwrap();
    store
}

fn backup() -> Vec<u8> {
    let identity =
        Identity { cluster: "pi".parse().unwrap(), region: "eu-west1".parse().unwrap(), node_id: 1 };
    let group = GroupId::from_bytes([9; 16]);
    let origin = Origin { identity: &identity, group, time_ms: 5, confirmation: Confirmation::Confirmed };
    let mut bytes = Vec::new();
    write(&*store().freeze().unwrap(), &origin, &mut bytes).unwrap();
    bytes
}

fn read(bytes: &[u8]) -> Result<(Metadata, usize), Error> {
    let mut pairs = 0;
    let about = Backup::open(bytes)?.pairs(&mut |_, _| {
        pairs += 1;
        Ok(())
    })?;
    Ok((about, pairs))
}

#[test]
fn a_backup_round_trips_with_its_metadata() {
    let (about, pairs) = read(&backup()).unwrap();
    assert_eq!((about.time_ms, about.node_id, about.revision), (5, 1, (1 << 32) + 1));
    assert_eq!((about.manifest.region.as_str(), about.manifest.keys), ("eu-west1", pairs as u64));
    assert_eq!(about.group, GroupId::from_bytes([9; 16]));
    assert_eq!((about.confirmation, about.data_ms), (Confirmation::Confirmed, 5));
}

#[test]
fn flipped_bits_truncation_and_trailing_bytes_are_detected() {
    let good = backup();
    for at in 0..good.len() {
        for bit in 0..8 {
            let mut bad = good.clone();
            bad[at] ^= 1 << bit;
            assert!(read(&bad).is_err(), "bit {bit} of byte {at}");
        }
        assert!(read(&good[..at]).is_err(), "{at} bytes");
    }
    assert!(matches!(read(&[good.as_slice(), b"x"].concat()), Err(Error::Damaged(_))));
}
