//! The console: the web page with personal logins.

mod access;
mod changes;
mod login_form;
mod logins;
mod names;
mod nodes;
mod records;
mod rights;
mod rows;
mod sessions;
mod site;
mod sso;
mod views;

pub(crate) use site::{ADMIN, PASSWORD, Site, Visitor, WAIT, WITH_CERTIFICATES};
