//! Rules for the whole repository: dependencies, imports, source files and documents.

mod compatibility;
mod dependencies;
mod documents;
mod guides;
mod imports;
mod metadata;
mod modules;
mod parts;
mod repository;
mod sources;
mod tour;
