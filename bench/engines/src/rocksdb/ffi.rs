//! The few calls of RocksDB's C API that a replay needs. They are declared here because the `rocksdb` crate runs a C++
//! toolchain even for a lint, and lags behind the packaged library. A database stays open until the process ends.
#![expect(unsafe_code, reason = "RocksDB has a C interface")]

use std::{
    ffi::{CStr, CString, c_char, c_int, c_void},
    ops::Range,
    os::unix::ffi::OsStrExt as _,
    path::Path,
    ptr::null_mut,
    slice,
};

use anyhow::{Result, bail};
use chatd_core::replication::store::Direction;

type Handle = *mut c_void;
type Error = *mut *mut c_char;

#[cfg_attr(feature = "rocksdb", link(name = "rocksdb"))]
unsafe extern "C" {
    fn rocksdb_options_create() -> Handle;
    fn rocksdb_get_options_from_string(
        base: Handle,
        text: *const c_char,
        new: Handle,
        error: Error,
    );
    fn rocksdb_open(options: Handle, path: *const c_char, error: Error) -> Handle;
    fn rocksdb_create_column_family(
        db: Handle,
        options: Handle,
        name: *const c_char,
        error: Error,
    ) -> Handle;
    fn rocksdb_writeoptions_create() -> Handle;
    fn rocksdb_writeoptions_disable_WAL(options: Handle, disable: c_int);
    fn rocksdb_writebatch_create() -> Handle;
    fn rocksdb_writebatch_clear(batch: Handle);
    fn rocksdb_writebatch_put_cf(
        batch: Handle,
        family: Handle,
        key: *const u8,
        key_len: usize,
        value: *const u8,
        len: usize,
    );
    fn rocksdb_writebatch_delete_cf(batch: Handle, family: Handle, key: *const u8, len: usize);
    fn rocksdb_write(db: Handle, options: Handle, batch: Handle, error: Error);
    fn rocksdb_flush_wal(db: Handle, sync: u8, error: Error);
    fn rocksdb_wait_for_compact_options_create() -> Handle;
    fn rocksdb_wait_for_compact(db: Handle, options: Handle, error: Error);
    fn rocksdb_readoptions_create() -> Handle;
    fn rocksdb_readoptions_destroy(options: Handle);
    fn rocksdb_readoptions_set_prefix_same_as_start(options: Handle, is_set: u8);
    fn rocksdb_readoptions_set_total_order_seek(options: Handle, is_set: u8);
    fn rocksdb_readoptions_set_iterate_lower_bound(options: Handle, key: *const u8, len: usize);
    fn rocksdb_readoptions_set_iterate_upper_bound(options: Handle, key: *const u8, len: usize);
    fn rocksdb_get_pinned_cf(
        db: Handle,
        options: Handle,
        family: Handle,
        key: *const u8,
        len: usize,
        error: Error,
    ) -> Handle;
    fn rocksdb_batched_multi_get_cf(
        db: Handle,
        options: Handle,
        family: Handle,
        count: usize,
        keys: *const *const u8,
        lens: *const usize,
        values: *mut Handle,
        errors: Error,
        is_sorted: bool,
    );
    fn rocksdb_pinnableslice_value(value: Handle, len: *mut usize) -> *const u8;
    fn rocksdb_pinnableslice_destroy(value: Handle);
    fn rocksdb_create_iterator_cf(db: Handle, options: Handle, family: Handle) -> Handle;
    fn rocksdb_iter_seek(iterator: Handle, key: *const u8, len: usize);
    fn rocksdb_iter_seek_for_prev(iterator: Handle, key: *const u8, len: usize);
    fn rocksdb_iter_valid(iterator: Handle) -> u8;
    fn rocksdb_iter_next(iterator: Handle);
    fn rocksdb_iter_prev(iterator: Handle);
    fn rocksdb_iter_key(iterator: Handle, len: *mut usize) -> *const u8;
    fn rocksdb_iter_value(iterator: Handle, len: *mut usize) -> *const u8;
    fn rocksdb_iter_get_error(iterator: Handle, error: Error);
    fn rocksdb_iter_destroy(iterator: Handle);
}

/// Runs a call whose last argument takes an error.
fn checked<T>(call: impl FnOnce(Error) -> T) -> Result<T> {
    let mut error = null_mut();
    let result = call(&raw mut error);
    if !error.is_null() {
        // SAFETY: RocksDB has stored a C string that nothing frees.
        let message = unsafe { CStr::from_ptr(error) };
        bail!("RocksDB: {}", message.to_string_lossy());
    }
    Ok(result)
}

/// # Safety
/// The slice must not be used after `handle` has moved on or is destroyed.
unsafe fn bytes<'a>(
    of: unsafe extern "C" fn(Handle, *mut usize) -> *const u8,
    handle: Handle,
) -> &'a [u8] {
    let mut len = 0;
    // SAFETY: these getters return a pointer to `len` bytes.
    unsafe {
        let start = of(handle, &raw mut len);
        slice::from_raw_parts(start, len)
    }
}

/// A column family.
#[derive(Clone, Copy)]
pub(super) struct Family(Handle);

pub(super) struct Database {
    db: Handle,
    options: Handle,
    reading: Handle,
    writing: Handle,
    batch: Handle,
}

impl Database {
    pub(super) fn open(directory: &Path, text: &str, has_wal: bool) -> Result<Self> {
        let (path, text) = (
            CString::new(directory.as_os_str().as_bytes())?,
            CString::new(text)?,
        );
        // SAFETY: the strings outlive the calls, and the handles are never destroyed.
        unsafe {
            let (options, writing) = (rocksdb_options_create(), rocksdb_writeoptions_create());
            checked(|error| {
                rocksdb_get_options_from_string(
                    rocksdb_options_create(),
                    text.as_ptr(),
                    options,
                    error,
                )
            })?;
            rocksdb_writeoptions_disable_WAL(writing, (!has_wal).into());
            Ok(Self {
                db: checked(|error| rocksdb_open(options, path.as_ptr(), error))?,
                options,
                reading: rocksdb_readoptions_create(),
                writing,
                batch: rocksdb_writebatch_create(),
            })
        }
    }

    pub(super) fn create_family(&self, name: &str) -> Result<Family> {
        let name = CString::new(name)?;
        checked(|error| {
            // SAFETY: the name outlives the call.
            Family(unsafe {
                rocksdb_create_column_family(self.db, self.options, name.as_ptr(), error)
            })
        })
    }

    /// Adds a value or a deletion to the next [`write`](Self::write).
    pub(super) fn put(&self, family: Family, key: &[u8], value: Option<&[u8]>) {
        // SAFETY: the batch copies the bytes.
        unsafe {
            match value {
                Some(it) => rocksdb_writebatch_put_cf(
                    self.batch,
                    family.0,
                    key.as_ptr(),
                    key.len(),
                    it.as_ptr(),
                    it.len(),
                ),
                None => rocksdb_writebatch_delete_cf(self.batch, family.0, key.as_ptr(), key.len()),
            }
        }
    }

    pub(super) fn write(&self) -> Result<()> {
        // SAFETY: the handles are never destroyed.
        checked(|error| unsafe {
            rocksdb_write(self.db, self.writing, self.batch, error);
            rocksdb_writebatch_clear(self.batch);
        })
    }

    pub(super) fn sync(&self) -> Result<()> {
        // SAFETY: the handle is never destroyed.
        checked(|error| unsafe { rocksdb_flush_wal(self.db, 1, error) })
    }

    pub(super) fn wait_for_compactions(&self) -> Result<()> {
        // SAFETY: the handles are never destroyed.
        checked(|error| unsafe {
            rocksdb_wait_for_compact(self.db, rocksdb_wait_for_compact_options_create(), error)
        })
    }

    /// Reads several keys with one `MultiGet`.
    pub(super) fn get<T>(
        &self,
        family: Family,
        keys: &[impl AsRef<[u8]>],
        decode: impl Fn(&[u8]) -> Result<T>,
    ) -> Result<Vec<Option<T>>> {
        let take = |value: Handle| {
            // SAFETY: the value is destroyed after its last use.
            (!value.is_null())
                .then(|| unsafe {
                    let decoded = decode(bytes(rocksdb_pinnableslice_value, value));
                    rocksdb_pinnableslice_destroy(value);
                    decoded
                })
                .transpose()
        };
        if let [key] = keys {
            let (start, len) = (key.as_ref().as_ptr(), key.as_ref().len());
            // SAFETY: the key outlives the call.
            let value = checked(|error| unsafe {
                rocksdb_get_pinned_cf(self.db, self.reading, family.0, start, len, error)
            })?;
            return Ok(vec![take(value)?]);
        }
        let (starts, lens): (Vec<_>, Vec<_>) = keys
            .iter()
            .map(|it| (it.as_ref().as_ptr(), it.as_ref().len()))
            .unzip();
        let (mut values, mut errors) = (vec![null_mut(); keys.len()], vec![null_mut(); keys.len()]);
        // SAFETY: each of the four arrays has one element for each key.
        unsafe {
            rocksdb_batched_multi_get_cf(
                self.db,
                self.reading,
                family.0,
                keys.len(),
                starts.as_ptr(),
                lens.as_ptr(),
                values.as_mut_ptr(),
                errors.as_mut_ptr(),
                false,
            );
        }
        for error in errors {
            // SAFETY: `place` points to a variable of `checked`.
            checked(|place| unsafe { *place = error })?;
        }
        values.into_iter().map(take).collect()
    }

    /// Visits the keys and values of a range until `visit` returns false. Within one prefix it uses the filters.
    pub(super) fn scan(
        &self,
        family: Family,
        Range { start, end }: Range<&Vec<u8>>,
        is_one_prefix: bool,
        direction: Direction,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<bool>,
    ) -> Result<()> {
        // SAFETY: the bounds and the options outlive the iterator, and no slice outlives a step.
        unsafe {
            let options = rocksdb_readoptions_create();
            rocksdb_readoptions_set_prefix_same_as_start(options, is_one_prefix.into());
            rocksdb_readoptions_set_total_order_seek(options, (!is_one_prefix).into());
            rocksdb_readoptions_set_iterate_lower_bound(options, start.as_ptr(), start.len());
            rocksdb_readoptions_set_iterate_upper_bound(options, end.as_ptr(), end.len());
            let iterator = rocksdb_create_iterator_cf(self.db, options, family.0);
            match direction {
                Direction::Rising => rocksdb_iter_seek(iterator, start.as_ptr(), start.len()),
                Direction::Falling => rocksdb_iter_seek_for_prev(iterator, end.as_ptr(), end.len()),
            }
            while rocksdb_iter_valid(iterator) != 0
                && visit(
                    bytes(rocksdb_iter_key, iterator),
                    bytes(rocksdb_iter_value, iterator),
                )?
            {
                match direction {
                    Direction::Rising => rocksdb_iter_next(iterator),
                    Direction::Falling => rocksdb_iter_prev(iterator),
                }
            }
            let status = checked(|error| rocksdb_iter_get_error(iterator, error));
            rocksdb_iter_destroy(iterator);
            rocksdb_readoptions_destroy(options);
            status
        }
    }
}
