//! Parts of a call: options, response files and environment variables.

pub(crate) mod archiver;
pub(crate) mod assembler;
pub(crate) mod colours;
pub(crate) mod environment;
pub(crate) mod locale;
pub(crate) mod location;
pub(crate) mod options;
pub(crate) mod outputs;
pub(crate) mod response;
pub(crate) mod rustc;
pub(crate) mod table;
