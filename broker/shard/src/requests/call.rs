//! A request as its handler receives it: decoded once, by the request table row that names the handler.

use crate::requests::Request;
use crate::requests::bodies::Body;
use auth::Need;
use metadata::error::Error;
use protocol::access::Action;
use protocol::header::{Header, TextFields};

/// The input of a handler.
#[derive(Debug)]
pub struct Call<P> {
    pub request: Request,
    pub parameters: P,
}

/// The decoded header or body of a request.
pub trait Parameters {
    /// Decodes the parameters from a request.
    ///
    /// # Errors
    /// The parameters are missing or malformed.
    fn read(request: &Request) -> Result<Self, Error>
    where
        Self: Sized;

    /// A text field of a header, by its name on the wire.
    fn field(&self, _name: &str) -> Option<&str> {
        None
    }

    /// The permissions needed to perform `action` on the resources in a body.
    fn in_body(&self, _action: Action) -> Option<Vec<Need<'_>>> {
        None
    }
}

impl<H: Header + TextFields> Parameters for H {
    fn read(request: &Request) -> Result<H, Error> {
        Ok(H::decode(request.frame.ext())?)
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.text(name)
    }
}

/// A JSON body in the dialect that fastjson writes.
#[derive(Debug)]
pub struct Json<T>(pub T);

impl<T: Body> Parameters for Json<T> {
    fn read(request: &Request) -> Result<Json<T>, Error> {
        match protocol::body::lenient::from_request(request.frame.body()) {
            Ok(body) => Ok(Json(body)),
            Err(error) => Err(Error::body(request.code(), error)),
        }
    }

    fn in_body(&self, action: Action) -> Option<Vec<Need<'_>>> {
        Some(self.0.needs(action))
    }
}

/// A request without parameters, or one whose handler reads the frame itself.
#[derive(Debug)]
pub struct Nothing;

impl Parameters for Nothing {
    fn read(_request: &Request) -> Result<Nothing, Error> {
        Ok(Nothing)
    }
}
