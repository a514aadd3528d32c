//! Tests of the public API of `pi-types`, with one module per topic.

mod account_tokens;
mod check;
mod choice;
mod compare;
mod credentials;
mod date;
mod document;
mod duration;
mod ids;
mod image;
mod keyring;
mod labels;
mod leak;
mod limits;
mod logins;
mod names;
mod patterns;
mod pods;
mod properties;
mod replaced;
mod secrecy;
mod selector;
mod shares;
mod shorten;
mod terminal;
mod text;
mod write;

use pi_types::docker_config::Login;

fn credential(server: &str, username: &str, password: &str, email: Option<&str>) -> Login {
    Login {
        server: server.to_owned(),
        username: username.to_owned(),
        password: password.to_owned().into(),
        email: email.map(str::to_owned),
    }
}
