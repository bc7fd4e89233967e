//! The format number of the records.
//!
//! It is kept in the name of an empty column family, such as `format-6-needs-causeway-0.6`. RocksDB opens a database only
//! for a program that names all of its column families, so even a release that knows no format numbers refuses the
//! folder, and its error shows the release to install. It would ignore a marker file.

use crate::{StoreError, options};
use rocksdb::DB;
use std::borrow::Cow;
use std::fmt;
use std::path::Path;

/// The shape of all rows of the records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Format {
    /// Raised whenever rows must be converted.
    pub number: u32,
    /// The first release that reads it.
    pub release: Cow<'static, str>,
}

impl Format {
    /// The format that this release writes.
    pub const CURRENT: Self = Self { number: 6, release: Cow::Borrowed("0.6") };
    /// Records without a format number, as releases up to 0.5.0 write them.
    pub const UNMARKED: Self = Self { number: 5, release: Cow::Borrowed("0.5") };

    /// The inverse of `to_string`.
    pub fn parse(name: &str) -> Option<Self> {
        let (number, release) = name.strip_prefix("format-")?.split_once("-needs-causeway-")?;
        Some(Self { number: number.parse().ok()?, release: release.to_owned().into() })
    }

    /// The format of the database in `path`, or `None` if there is no database. Changes no file.
    pub fn of(path: &Path) -> Result<Option<Self>, StoreError> {
        Ok(markers(path)?.map(|markers| newest(&markers)))
    }

    /// Whether this release cannot read it.
    pub fn is_later(&self) -> bool {
        self.number > Self::CURRENT.number
    }

    /// Gives the closed database in `path` this format. It converts no row.
    pub fn mark(&self, path: &Path) -> Result<(), StoreError> {
        let replaced: Vec<Self> = markers(path)?.into_iter().flatten().filter(|marker| marker != self).collect();
        let mut db = open(path, &[replaced.clone(), self.markers()].concat())?;

        for marker in replaced {
            db.drop_cf(&marker.to_string()).map_err(|error| StoreError::rocks(path, &error))?;
        }
        Ok(())
    }

    /// The markers of a new database in this format.
    pub(crate) fn markers(&self) -> Vec<Self> {
        if *self == Self::UNMARKED { Vec::new() } else { vec![self.clone()] }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "format-{}-needs-causeway-{}", self.number, self.release)
    }
}

/// The formats that the column families in `path` name, or `None` if there is no database.
pub(crate) fn markers(path: &Path) -> Result<Option<Vec<Format>>, StoreError> {
    if !path.join("CURRENT").try_exists().map_err(|error| StoreError::folder(path, &error))? {
        return Ok(None);
    }

    let names = DB::list_cf(&options::records(), path).map_err(|error| options::open_error(path, &error))?;
    Ok(Some(names.iter().filter_map(|name| Format::parse(name)).collect()))
}

pub(crate) fn newest(markers: &[Format]) -> Format {
    markers.iter().max_by_key(|marker| marker.number).cloned().unwrap_or(Format::UNMARKED)
}

/// Opens or creates the records' database, and creates those of `markers` that it lacks.
pub(crate) fn open(path: &Path, markers: &[Format]) -> Result<DB, StoreError> {
    std::fs::create_dir_all(path).map_err(|error| StoreError::folder(path, &error))?;

    let mut options = options::records();
    options.create_missing_column_families(true);

    // The default family must be named too, or it would lose its tuning.
    let names =
        [rocksdb::DEFAULT_COLUMN_FAMILY_NAME.to_owned()].into_iter().chain(markers.iter().map(Format::to_string));
    let families = names.map(|name| (name, options::records()));
    DB::open_cf_with_opts(&options, path, families).map_err(|error| options::open_error(path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Records;

    #[test]
    fn a_new_database_is_refused_by_a_program_that_knows_no_formats() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Format::of(dir.path()).unwrap(), None);
        drop(Records::open(dir.path()).unwrap());
        assert_eq!(Format::of(dir.path()).unwrap(), Some(Format::CURRENT));

        let error = DB::open(&options::records(), dir.path()).unwrap_err().to_string();
        assert!(error.contains("format-6-needs-causeway-0.6"), "{error}");
    }

    #[test]
    fn records_open_only_in_their_own_format() {
        let dir = tempfile::tempdir().unwrap();
        drop(Records::open_in(dir.path(), &Format::UNMARKED).unwrap());
        drop(DB::open(&options::records(), dir.path()).unwrap());
        assert!(matches!(Records::open(dir.path()), Err(StoreError::OtherFormat { found: 5, .. })));

        Format::CURRENT.mark(dir.path()).unwrap();
        drop(Records::open(dir.path()).unwrap());

        let later = Format::parse("format-7-needs-causeway-0.9").unwrap();
        later.mark(dir.path()).unwrap();
        assert_eq!(markers(dir.path()).unwrap(), Some(vec![later]));
        assert!(matches!(Records::open(dir.path()), Err(StoreError::LaterFormat { .. })));
    }
}
