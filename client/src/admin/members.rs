//! The brokers that name servers expect. Apache's name servers and earlier releases refuse these requests with
//! REQUEST_CODE_NOT_SUPPORTED.

use super::Admin;
use crate::core::{NoFields, body_of};
use crate::error::Error;
use protocol::body::members::{ExpectedBrokers, ForgetBrokers};
use protocol::body::to_standard_json;
use protocol::request_code::RequestCode;

impl Admin {
    /// Returns the brokers that have registered with a name server, and were neither replaced nor forgotten since.
    ///
    /// # Errors
    /// Same as [`Client::invoke_for_body`](crate::Client::invoke_for_body).
    pub async fn expected_brokers(&self, name_server: &str) -> Result<ExpectedBrokers, Error> {
        let request = RequestCode::GET_EXPECTED_BROKERS;
        self.0.invoke_for_body(name_server, request, &NoFields).await
    }

    /// Makes a name server stop expecting brokers that are not registered. Returns their addresses.
    ///
    /// # Errors
    /// Same as [`Client::invoke_for_body`](crate::Client::invoke_for_body).
    pub async fn forget_brokers(&self, name_server: &str, brokers: &ForgetBrokers) -> Result<Vec<String>, Error> {
        let (request, body) = (RequestCode::FORGET_BROKERS, to_standard_json(brokers).into());
        let response = self.0.invoke(name_server, request, &NoFields, body).await?;
        body_of(request, name_server, &response)
    }
}
