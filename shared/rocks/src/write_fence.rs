//! Stops the writes to a database after an I/O error.
//!
//! A failed write can leave a partial record in RocksDB's WAL. Without paranoid checks, RocksDB appends the
//! next record after it, which turns a torn tail into corruption that prevents the next open.

use parking_lot::Mutex;

use crate::Error;

/// Serializes writes, and repeats the first I/O error until the database is reopened.
#[derive(Default)]
pub(crate) struct WriteFence {
    failure: Mutex<Option<Error>>,
}

impl WriteFence {
    /// Runs `write` unless an earlier write has failed with an I/O error.
    pub(crate) fn run(&self, write: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let mut failure = self.failure.lock();
        if let Some(error) = failure.as_ref() {
            return Err(error.clone());
        }

        let result = write();
        *failure = result.clone().err().filter(Error::is_io_failure);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_io_errors_stop_later_writes() {
        let fence = WriteFence::default();
        assert!(fence.run(|| Err(Error::Invalid("unknown column family".to_owned()))).is_err());
        assert_eq!(fence.run(|| Ok(())), Ok(()));

        let full = Error::DiskFull { path: "data".to_owned() };
        assert!(fence.run(|| Err(full.clone())).is_err());
        assert_eq!(fence.run(|| Ok(())), Err(full));
    }
}
