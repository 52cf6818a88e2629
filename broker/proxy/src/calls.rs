//! The handlers of the gRPC calls, and the periodic tasks that act for clients.

pub(crate) mod broadcasting;
pub(crate) mod dispatch;
pub(crate) mod exclusions;
pub(crate) mod lite;
pub(crate) mod lite_polling;
pub(crate) mod offsets;
pub(crate) mod popping;
pub(crate) mod receipts;
pub(crate) mod receiving;
pub(crate) mod registration;
pub(crate) mod renewal;
pub(crate) mod retry_delays;
pub(crate) mod routes;
pub(crate) mod send_properties;
pub(crate) mod sending;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod transactions;
