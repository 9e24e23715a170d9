//! RocksDB options. All column families of a database share one block cache and one write buffer limit.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ChecksumType, DBCompressionType, DBRecoveryMode, LogLevel,
    WriteBufferManager,
};

use crate::Error;

/// Number of L0 files at which writes slow down if corruption is tolerated. It is high because a corrupt file
/// can block compaction.
const TOLERANT_L0_SLOWDOWN_FILES: i32 = 1000;

/// The definition of a column family. Column families are fixed at compile time, and never created per
/// tenant, shard or window.
#[derive(Clone, Copy, Debug)]
pub struct ColumnFamilySpec {
    /// Name by which callers refer to the column family.
    pub name: &'static str,
    /// Whether blocks are compressed. A block that shrinks by less than an eighth is stored uncompressed.
    pub compress: bool,
    /// Whether to build a whole-key Bloom filter, for point reads that mostly miss.
    pub bloom: bool,
    /// Size of a block before compression, in bytes.
    pub block_bytes: usize,
}

/// Options for opening a database.
#[derive(Clone, Debug)]
pub struct RocksOptions {
    /// The column families, in addition to RocksDB's default one.
    pub families: Vec<ColumnFamilySpec>,
    /// Names of the column families that use small SST files, so that compaction rewrites little unchanged
    /// data.
    pub small_file_families: &'static [&'static str],
    /// Names of column families, each with the length of the key prefix that all keys of a compaction's output
    /// file share. [`crate::RocksDb::delete_range`] can then free such a prefix by dropping whole files.
    pub file_prefix_bytes: &'static [(&'static str, usize)],
    /// Size of the shared block cache, in bytes.
    pub block_cache_bytes: usize,
    /// Total size of the write buffers of all column families, in bytes.
    pub write_buffer_bytes: usize,
    /// Maximum number of files that RocksDB keeps open.
    pub max_open_files: i32,
    /// Rate limit for background writes, in bytes per second. 0 means unlimited.
    pub rate_bytes_per_second: i64,
    /// Whether to create the database if it does not exist.
    pub create: bool,
    /// Whether to open the database even if SST files are corrupt or missing. Only the reads that need those
    /// files then fail. In this mode RocksDB does not report a corrupt MANIFEST or WAL; check them with
    /// [`crate::verify_logs`].
    pub tolerate_corruption: bool,
    /// Whether unsynced writes stay in process memory, so that exiting without closing the database loses
    /// them as a power failure would. For tests.
    pub buffer_unsynced_writes: bool,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            families: Vec::new(),
            small_file_families: &[],
            file_prefix_bytes: &[],
            block_cache_bytes: 64 << 20,
            write_buffer_bytes: 32 << 20,
            max_open_files: 4096,
            rate_bytes_per_second: 0,
            create: true,
            tolerate_corruption: false,
            buffer_unsynced_writes: false,
        }
    }
}

/// The name and the options of each column family.
type FamilyOptions = Vec<(&'static str, rocksdb::Options)>;

pub(crate) fn build(options: &RocksOptions) -> Result<(rocksdb::Options, FamilyOptions), Error> {
    let cache = Cache::new_hyper_clock_cache(options.block_cache_bytes, 0);
    let mut db = rocksdb::Options::default();
    db.create_if_missing(options.create);
    db.create_missing_column_families(true);
    db.set_paranoid_checks(!options.tolerate_corruption);
    db.set_manual_wal_flush(options.buffer_unsynced_writes);
    // A crash may leave a partial record at the end of RocksDB's WAL. Anything else is corruption and must
    // not be skipped.
    db.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    db.set_max_open_files(options.max_open_files);
    // RocksDB preallocates its WAL up to this size, and by default preallocates 4 MiB for the MANIFEST.
    db.set_max_total_wal_size((options.write_buffer_bytes as u64 / 4).max(2 << 20));
    db.set_manifest_preallocation_size(64 << 10);
    // By default, the MANIFEST keeps every change up to 1 GiB, and a restart reads them all. RocksDB raises this limit if
    // the live files need more.
    db.set_max_manifest_file_size(1 << 20);
    db.set_keep_log_file_num(4);
    // RocksDB logs a harmless warning for every ingested file, about 50 KB per day.
    db.set_max_log_file_size(128 << 10);
    db.set_log_level(LogLevel::Warn);
    db.set_stats_dump_period_sec(0);
    db.set_skip_stats_update_on_db_open(true);
    // Blocks of neighboring series are adjacent on disk, so kernel readahead helps.
    db.set_advise_random_on_open(false);
    db.set_max_background_jobs(2);
    db.set_bytes_per_sync(1 << 20);
    db.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager(
        options.write_buffer_bytes,
        false,
    ));
    if options.rate_bytes_per_second > 0 {
        db.set_ratelimiter(options.rate_bytes_per_second, 100_000, 10);
    }
    let families =
        options.families.iter().map(|family| Ok((family.name, family_options(family, &cache, options)?)));
    Ok((db, families.collect::<Result<_, Error>>()?))
}

/// Returns the options that define the format of an SST file.
pub(crate) fn table_options(block_bytes: usize) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(block_bytes);
    table.set_format_version(5);
    table.set_checksum_type(ChecksumType::XXH3);
    table
}

fn family_options(
    family: &ColumnFamilySpec,
    cache: &Cache,
    options: &RocksOptions,
) -> Result<rocksdb::Options, Error> {
    let mut table = table_options(family.block_bytes);
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_index_type(BlockBasedIndexType::BinarySearch);
    if family.bloom {
        table.set_bloom_filter(10.0, false);
        table.set_whole_key_filtering(true);
    }

    let mut cf_options = rocksdb::Options::default();
    if let Some((_, length)) = options.file_prefix_bytes.iter().find(|(name, _)| *name == family.name) {
        // The crate has no setter for this option.
        let text = format!("sst_partitioner_factory={{id=SstPartitionerFixedPrefixFactory;length={length}}}");
        cf_options =
            cf_options.get_options_from_string(text).map_err(|error| Error::Invalid(error.into()))?;
    }

    cf_options.set_block_based_table_factory(&table);
    cf_options.set_write_buffer_size((options.write_buffer_bytes / 2).max(1 << 20));
    cf_options.set_target_file_size_base(if options.small_file_families.contains(&family.name) {
        2 << 20
    } else {
        64 << 20
    });
    cf_options.set_level_compaction_dynamic_level_bytes(true);
    if options.tolerate_corruption {
        // Compaction retries unreadable files forever, and writes must not stall on it.
        cf_options.set_level_zero_slowdown_writes_trigger(TOLERANT_L0_SLOWDOWN_FILES);
        cf_options.set_level_zero_stop_writes_trigger(2 * TOLERANT_L0_SLOWDOWN_FILES);
        cf_options.set_soft_pending_compaction_bytes_limit(0);
        cf_options.set_hard_pending_compaction_bytes_limit(0);
    }
    cf_options.set_compression_type(if family.compress {
        DBCompressionType::Zstd
    } else {
        DBCompressionType::None
    });
    Ok(cf_options)
}
