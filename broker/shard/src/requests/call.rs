//! A request as its handler gets it: decoded once, by the row of the table that names the handler.

use crate::requests::Request;
use crate::requests::bodies::Body;
use auth::Need;
use metadata::error::Error;
use protocol::access::Action;
use protocol::header::{Header, TextFields};

/// What a handler is given.
#[derive(Debug)]
pub struct Call<P> {
    /// The request: who sent it, when it came, how to answer it.
    pub request: Request,
    /// What it says.
    pub parameters: P,
}

/// What a handler wants to know of a request: a header, or a body.
pub trait Parameters: Sized {
    /// Reads them.
    ///
    /// # Errors
    /// When they are not there or cannot be read.
    fn read(request: &Request) -> Result<Self, Error>;

    /// A text field of a header, by its name on the wire.
    fn field(&self, _name: &str) -> Option<&str> {
        None
    }

    /// What `action` on the contents of a body needs.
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

/// A body, as fastjson writes it.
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
