//! `atomix permit`, `atomix cert`, and the credentials of clients.

use std::path::PathBuf;

use atomix::Right;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, value_parser};

pub(crate) use super::values::rights;
use super::values::server_name;
use super::{Cluster, ClusterQuery};

/// How a client proves its name. The module `credentials` reads the variables, because an empty one counts as
/// unset.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Identity {
    /// Connect only to a cluster of this name [env: ATOMIX_CLUSTER_NAME]
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster_name: Option<String>,
    /// Use TLS, and trust the CA certificates in this file [env: ATOMIX_TLS_CA]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Certificate of this client [env: ATOMIX_TLS_CERT]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Key of that certificate [env: ATOMIX_TLS_KEY]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_key: Option<PathBuf>,
    /// File with the token of this client. Without it, ATOMIX_TOKEN may contain the token [env:
    /// ATOMIX_TOKEN_FILE]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) token_file: Option<PathBuf>,
    /// False for the clients of the demo, which has a cluster of its own.
    #[arg(skip = true)]
    pub(crate) reads_environment: bool,
}

/// Commands for rules and tokens.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  (umask 077; atomix permit token add operator > operator.token)
  export ATOMIX_TOKEN_FILE=operator.token
  atomix permit add operator manage /
  atomix permit add billing write,own /billing
  atomix permit list

Without rules, every client may do everything. The first rule must give `manage` at `/`. From then on, the cluster refuses all that no rule
allows. If all managers have lost access, start the servers with --superuser.")]
pub(crate) enum Permit {
    /// Gives a client rights at a path and below it
    #[command(after_help = "\
Examples:
  atomix permit add billing write,own /billing
  atomix permit add operator manage / --and billing write /billing --and reports read /")]
    Add {
        #[command(flatten)]
        rules: Rules,
        /// Add these rights in the same step. With the first rules, name all clients that must go on
        #[arg(long, num_args = 3, value_names = ["CLIENT", "RIGHTS", "PREFIX"])]
        and: Vec<String>,
    },
    /// Removes rights that a client has at exactly this prefix; exits with 1 if it has none of them
    #[command(after_help = "Example:\n  atomix permit remove billing own /billing")]
    Remove(Rules),
    /// Prints all rules, and the ids of all tokens
    List(ClusterQuery),
    /// Removes all rules, so that every client may do everything. Tokens stay
    Clear(Cluster),
    /// Creates or removes a token
    #[command(subcommand)]
    Token(PermitToken),
}

/// Commands for tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum PermitToken {
    /// Creates a token, and prints its secret. The cluster keeps only a hash
    #[command(after_help = "Example:\n  (umask 077; atomix permit token add billing > billing.token)")]
    Add {
        /// Name of the client
        client: String,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Removes a token, and ends the sessions that use it
    Remove {
        /// Id of the token, as `atomix permit list` prints it
        id: u64,
        #[command(flatten)]
        guarded: LockoutGuard,
    },
}

/// Rights of one client at one prefix.
#[derive(Debug, Args)]
pub(crate) struct Rules {
    /// Name in the client's certificate or of its token. Without TLS, `anonymous` stands for clients without
    /// a token
    pub(crate) client: String,
    /// Rights, with commas between them: read, write (data, messages), own (locks, elections, groups), manage
    /// (everything)
    #[arg(value_parser = rights)]
    pub(crate) rights: Box<[Right]>,
    /// A path. /jobs covers /jobs/nightly, but not /jobs2
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) prefix: String,
    #[command(flatten)]
    pub(crate) guarded: LockoutGuard,
}

/// A change that could lock all managers out.
#[derive(Debug, Args)]
pub(crate) struct LockoutGuard {
    /// Make the change even if no manager has a token afterwards
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// Commands for certificates.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  atomix cert init prod --dir tls
  atomix cert server 10.0.0.1:8701 --dir tls --out tls/server-1
  atomix cert client operator --dir tls

Each command prints the paths of the certificate and its key. To renew a certificate, repeat its command. Running servers take the new
files without a restart. The files keep owner, group and mode.
Keep ca.key away from servers and clients: it can create any identity.")]
pub(crate) enum Cert {
    /// Creates the CA of a cluster: ca.pem and ca.key. Never overwrites a CA
    Init {
        /// A name for the cluster, such as prod
        cluster: String,
        /// Directory for the CA
        #[arg(long, value_name = "DIRECTORY", default_value = ".")]
        dir: PathBuf,
        /// Days until the CA expires
        #[arg(long, default_value = "3650", value_parser = value_parser!(u32).range(1..))]
        days: u32,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Issues or renews the certificate of a server: server-HOST-PORT.pem and its key
    Server {
        /// Advertised address of the server, or its id. A server that moves needs both addresses
        #[arg(required = true, value_name = "HOST:PORT", value_parser = server_name)]
        names: Vec<String>,
        /// Further DNS names or IP addresses by which clients reach the server
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        host: Vec<String>,
        #[command(flatten)]
        options: CertificateOptions,
    },
    /// Issues or renews the certificate of a client: NAME.pem and NAME.key
    Client {
        /// Name under which rules know the client
        name: String,
        #[command(flatten)]
        options: CertificateOptions,
    },
}

/// Settings of a new certificate.
#[derive(Debug, Args)]
pub(crate) struct CertificateOptions {
    /// Directory with ca.pem and ca.key
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    pub(crate) dir: PathBuf,
    /// Write PATH.pem and PATH.key, instead of files in --dir
    #[arg(long, value_name = "PATH")]
    pub(crate) out: Option<PathBuf>,
    /// Days until the certificate expires
    #[arg(long, default_value = "365", value_parser = value_parser!(u32).range(1..))]
    pub(crate) days: u32,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
