//! Reads one field from a file of either storage version, some rows at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::{Chunk, ChunkReader, Column, ListForm, Log, Parquet};
use crate::Error;

/// The rows of a field that were not read yet.
#[derive(Debug)]
pub struct FieldReader {
    form: ListForm,
    current: Option<ChunkReader>,
    chunks: VecDeque<(Arc<Parquet>, Chunk, Bytes)>,
}

impl FieldReader {
    /// Opens a field of a binlog or of a column group; `None` if the file has other fields.
    ///
    /// # Errors
    /// The file is invalid.
    pub fn open(file: &Bytes, field: i64, form: ListForm) -> Result<Option<Self>, Error> {
        let mut reader = Self { form, current: None, chunks: VecDeque::new() };
        if Parquet::is_start(file) {
            let parquet = Parquet::read(file)?;
            let Some(position) = parquet.position_of(field) else { return Ok(None) };
            reader.add_chunks(parquet, position, file);
            return Ok(Some(reader));
        }

        let log = Log::read(file)?;
        if log.descriptor.field != field {
            return Ok(None);
        }
        for event in &log.events {
            reader.add_chunks(Parquet::read(event.payload)?, 0, &file.slice_ref(event.payload));
        }
        Ok(Some(reader))
    }

    /// Reads exactly this many rows.
    ///
    /// # Errors
    /// The file has fewer, or is damaged.
    pub fn read(&mut self, rows: usize) -> Result<Column, Error> {
        let mut column = self.read_from_chunk(rows)?;
        while column.valid.len() < rows {
            let more = self.read_from_chunk(rows - column.valid.len())?;
            column = column.and(more)?;
        }
        Ok(column)
    }

    fn read_from_chunk(&mut self, rows_max: usize) -> Result<Column, Error> {
        let mut reader = match self.current.take() {
            Some(reader) => reader,
            None => {
                let too_few = Error::binlog("a field has fewer rows than the others");
                let (parquet, chunk, bytes) = self.chunks.pop_front().ok_or(too_few)?;
                parquet.open_chunk(&chunk, bytes, self.form)?
            }
        };

        let column = reader.read(rows_max)?;
        self.current = (column.valid.len() == rows_max).then_some(reader);
        Ok(column)
    }

    /// [`Parquet::read`] has checked that the chunks are inside the file.
    fn add_chunks(&mut self, parquet: Parquet, position: usize, file: &Bytes) {
        let parquet = Arc::new(parquet);
        for chunk in parquet.chunks(position) {
            let bytes = file.slice(chunk.bytes.start as usize..chunk.bytes.end as usize);
            self.chunks.push_back((parquet.clone(), chunk, bytes));
        }
    }
}
