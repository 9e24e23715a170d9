//! Verifies the state rows of all shards.

use std::collections::BTreeMap;

use tricord_model::{Labels, Seq, ShardId, Tenant};
use tricord_rocks::RocksDb;

use super::{CheckFinding, RESTORE_DIRECTORY_ADVICE, RESYNC_SHARD_ADVICE, StoreChecker};
use crate::expiry::ExpiryEntry;
use crate::ingest::DedupWindow;
use crate::keys::{self, StateRowKind};
use crate::shard::payload::decode_metadata;
use crate::shard::state::{
    StateRowsHealth, StoredShard, decode_delta_row, list_stored_shards, parse_series_id, row_reader,
};
use crate::{Error, tombstone};

/// Decodes the key and value of a row.
type RowDecoder<'r> = &'r dyn Fn(&[u8], &[u8]) -> Result<(), Error>;

/// The WAL base of each shard: the entry up to which replay skips the WAL.
pub(super) type ShardBases = BTreeMap<ShardId, Seq>;

impl StoreChecker<'_> {
    /// Verifies all state rows. Returns the bases of the shards that are not void and have a readable meta
    /// row.
    pub(super) fn check_rows(&mut self, rocks: &RocksDb) -> Result<ShardBases, Error> {
        let mut bases = ShardBases::new();
        let health = StateRowsHealth::default();
        let shards = match list_stored_shards(rocks, self.ledger.shards.keys().copied(), &health) {
            // Without a ledger, there is no other record of which shards exist.
            Err(error) if error.is_corruption() => {
                let path = rocks.path().display().to_string();
                let lost = "the list of shards; the node cannot start";
                self.report_problem(&path, format!("state rows: {error}"), lost, RESTORE_DIRECTORY_ADVICE);
                return Ok(bases);
            }
            shards => shards?,
        };

        let total = shards.len() as u64;
        for (index, StoredShard { id, meta, is_void }) in shards.into_iter().enumerate() {
            self.report_progress("shard states", index as u64, total);
            if is_void {
                continue;
            }

            self.report.looked.shards += 1;
            let expected = self.ledger.shards.get(&id).cloned().unwrap_or_default();
            match meta {
                Ok(meta) => {
                    bases.insert(id, meta.base.seq);
                    if meta.base.seq < expected.base.seq || meta.epoch < expected.epoch {
                        let found = meta.base.seq;
                        let base = expected.base.seq;
                        let problem =
                            format!("rows are at WAL entry {found}, but the ledger records entry {base}");
                        self.report_corrupt_rows(rocks, id, problem);
                    }
                }
                Err(error) => {
                    self.report_corrupt_rows(rocks, id, error.to_string());
                    continue;
                }
            }

            if let Err(error) = self.decode_rows(rocks, id) {
                if !error.is_corruption() {
                    return Err(error);
                }
                self.report_corrupt_rows(rocks, id, error.to_string());
            }
        }
        Ok(bases)
    }

    fn report_corrupt_rows(&mut self, rocks: &RocksDb, id: ShardId, problem: String) {
        self.add_finding(CheckFinding {
            place: rocks.path().display().to_string(),
            what: format!("state rows of shard {id}: {problem}"),
            shard: Some(id.0),
            lost: "the shard rejects all writes and queries".to_owned(),
            advice: RESYNC_SHARD_ADVICE.to_owned(),
            ..CheckFinding::default()
        });
    }

    fn decode_rows(&mut self, rocks: &RocksDb, id: ShardId) -> Result<(), Error> {
        let mut scan_rows = |kind: StateRowKind, decode: RowDecoder<'_>| {
            let from = keys::row(id, kind);
            rocks.scan::<Error>(keys::STATE, &from, &keys::prefix_end(&from), &mut |key, row| {
                self.report.looked.rows += 1;
                decode(key, row)?;
                Ok(true)
            })
        };

        scan_rows(StateRowKind::Series, &|key, row| {
            let input = &mut row_reader(row)?;
            Tenant::from_internal_name(input.str()?).map_err(|error| Error::corrupt(error.to_string()))?;
            Labels::decode(input)?;
            parse_series_id(key).map(drop)
        })?;
        scan_rows(StateRowKind::Delta, &|key, row| {
            decode_delta_row(row).and_then(|_| parse_series_id(key)).map(drop)
        })?;
        scan_rows(StateRowKind::Tombstone, &|_, row| {
            tombstone::decode(row_reader(row)?.rest(), Seq(0)).map(drop)
        })?;
        scan_rows(StateRowKind::Tiering, &|_, row| {
            crate::cold::entry::decode(row_reader(row)?.rest(), Seq(0)).map(drop)
        })?;
        scan_rows(StateRowKind::Expiry, &|_, row| ExpiryEntry::decode_row(&mut row_reader(row)?).map(drop))?;
        scan_rows(StateRowKind::Metadata, &|_, row| decode_metadata(&mut row_reader(row)?).map(drop))?;
        scan_rows(StateRowKind::RetryHashes, &|_, row| {
            DedupWindow::from_row(row_reader(row)?.rest()).map(drop)
        })
    }
}
