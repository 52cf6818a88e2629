//! Messages: the record format on disk and on the wire, properties, flags, IDs and batches.

pub mod batch;
pub mod commitlog;
pub mod delay_levels;
pub mod id;
pub mod light_copies;
pub mod properties;
pub mod receipt;
pub mod record;
pub mod sys_flag;
pub mod waiting;
