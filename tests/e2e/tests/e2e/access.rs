//! An operator or a tenant's admin decides who may call Pi: credentials, issuers, TLS, the audit
//! trail, and that no secret leaks.

mod audit;
mod canary;
mod creators;
mod credential_copy;
mod credentials;
mod issuers;
mod leak_search;
mod manifests;
mod oidc;
mod operators;
mod restricted;
mod resume;
mod revocations;
mod sign_on;
mod tls;
