//! The codecs that a compaction uses.

use bytes::Bytes;
use chronik_core::batch::{Batch, Compression};
use chronik_core::compaction::rewrite;
use chronik_wire::compression::{InflateError, deflate, inflate};

#[derive(Clone, Copy, Debug)]
pub struct Codecs {
    /// The maximum size of the decompressed records of one batch.
    pub inflated_bytes_max: usize,
}

impl rewrite::Codecs for Codecs {
    fn inflate(&self, batch: &Batch) -> Result<Option<Bytes>, String> {
        let codec = batch.header.attributes.compression().ok_or("its compression is unknown")?;
        match inflate(codec, &batch.records, self.inflated_bytes_max) {
            Ok(records) => Ok(Some(records)),
            Err(InflateError::TooLarge { .. }) => Ok(None),
            Err(InflateError::Malformed(why)) => Err(why.to_string()),
        }
    }

    fn deflate(&self, codec: Compression, records: Bytes) -> Result<Bytes, String> {
        deflate(codec, &records, None).map_err(|why| why.to_string())
    }
}
