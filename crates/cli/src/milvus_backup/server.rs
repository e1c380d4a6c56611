//! `server`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use eyrie_api::listener::{ListenError, Listener};
use eyrie_milvus_logical::{Error, ErrorKind, server};
use eyrie_object_storage::bucket::SecretSource;

use super::{Context, DONE};

#[derive(clap::Args)]
pub(super) struct Server {
    /// Port to listen on
    #[arg(short, long, env = "SERVER_PORT", default_value_t = 8080)]
    port: u16,
    /// Address to listen on; an address that is not loopback requires a token
    #[arg(long, default_value = "127.0.0.1", value_name = "ADDRESS")]
    address: IpAddr,
    /// File with a token that clients must send as `Authorization: Bearer TOKEN`
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Server certificate with its chain (PEM); enables https
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Key of the server certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Allow access without a token, as milvus-backup does
    #[arg(long)]
    insecure_no_token: bool,
    /// Without a token, accept requests from pages of other web sites, and for host names other than localhost
    #[arg(long)]
    allow_other_sites: bool,
}

impl Server {
    pub(super) async fn run(&self, context: &Context) -> Result<i32, Error> {
        let token = self.token_file.clone().map(|file| SecretSource::File(file).resolve()).transpose();
        let token = token.map_err(|error| Error::new(ErrorKind::Request, error.cause))?;
        if token.is_none() && !self.address.is_loopback() && !self.insecure_no_token {
            let what = format!("without a token, anyone who can reach {} could delete every backup", self.address);
            let next = "pass --token-file FILE, or --insecure-no-token if only trusted clients can reach the address";
            return Err(Error::new(ErrorKind::Request, what).advise(next));
        }
        let certificate = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        if token.is_some() && certificate.is_none() && !self.address.is_loopback() {
            eprintln!(
                "Warning: without --tls-cert the token is sent unencrypted. Pass --tls-cert and --tls-key, or use a \
                 TLS proxy."
            );
        }
        let address = SocketAddr::new(self.address, self.port);
        let listener = Listener::bind(address, certificate).await.map_err(|why| {
            let is_address = matches!(why, ListenError::Address { .. });
            Error::invalid(why).advise(if is_address {
                "choose another port with -p"
            } else {
                "use PEM files for --tls-cert and --tls-key"
            })
        })?;
        let listener = listener.allow_other_sites(self.allow_other_sites);
        let url = listener.url();
        eprintln!("Serving on {url}/api/v1; press Ctrl-C to stop. Interrupted tasks can be started again.");
        let stop = async {
            let _ = tokio::signal::ctrl_c().await;
        };
        server::serve(context.settings.clone(), listener, token, Box::pin(stop)).await?;
        Ok(DONE)
    }
}
