//! `pi auth token`: prints the token that `pi` would send, for programs that use gRPC directly.

use pi_client::CallOptions;

use crate::args::GlobalArgs;
use crate::failure::Result;
use crate::host::Host;
use crate::session::Session;

pub(crate) async fn run(global: &GlobalArgs, host: &mut Host) -> Result {
    let session = Session::open(global, host).await?;
    let region = session.targets.only("a token is valid in one region. Specify one region with -r REGION")?;

    let options = CallOptions { region: Some(region.clone()), ..CallOptions::default() };
    let token = session.client.token(options).await?;
    host.print(token.expose())?;
    host.print("\n")
}
