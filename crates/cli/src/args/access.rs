//! Arguments of `atomix permit` and `atomix cert`, and the options for a client's credentials.

use std::path::PathBuf;

use atomix::Right;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, value_parser};

pub(crate) use super::values::rights;
use super::values::server_name;
use super::{Cluster, ClusterQuery};

/// A client's authentication options. Their environment variables are read by the `credentials` module rather
/// than by clap, so that an empty variable counts as unset.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Identity {
    /// Only connect if the cluster has this name [env: ATOMIX_CLUSTER_NAME]
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster_name: Option<String>,
    /// Connect with TLS, and trust the CA certificates in this file [env: ATOMIX_TLS_CA]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// TLS certificate that identifies this client [env: ATOMIX_TLS_CERT]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert [env: ATOMIX_TLS_KEY]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Without a certificate or an access token, connect with all permissions by using the CA's private key,
    /// as servers do. --tls-ca then defaults to ca.pem in the same directory [env: ATOMIX_TLS_CA_KEY]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) tls_ca_key: Option<PathBuf>,
    /// File that contains this client's access token. Alternatively, put the token itself in ATOMIX_TOKEN
    /// [env: ATOMIX_TOKEN_FILE]
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    pub(crate) token_file: Option<PathBuf>,
    /// Whether to fall back to environment variables. The demo's clients don't, because they use the demo's
    /// own cluster.
    #[arg(skip = true)]
    pub(crate) reads_environment: bool,
}

/// Subcommands of `atomix permit`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  (umask 077; atomix permit token add operator > operator.token)
  export ATOMIX_TOKEN_FILE=operator.token
  atomix permit add operator manage /
  atomix permit add billing write,own /billing
  atomix permit list

An ACL rule gives one client a permission at a path and everything below it. As long as a cluster
has no rules, every client can do everything. Once you add a rule, the cluster rejects any request
that no rule allows, so the first rule must give someone the `manage` permission at /.

If everyone with that permission is locked out, restart the servers with --superuser.")]
pub(crate) enum Permit {
    /// Gives a client permissions at a path and everything below it
    #[command(after_help = "\
Examples:
  atomix permit add billing write,own /billing
  atomix permit add operator manage / --and billing write /billing --and reports read /")]
    Add {
        #[command(flatten)]
        rules: Rules,
        /// Add another rule in the same atomic change. When you add the first rules, include every client
        /// that must keep working. Can be repeated
        #[arg(long, num_args = 3, value_names = ["CLIENT", "RIGHTS", "PREFIX"])]
        and: Vec<String>,
    },
    /// Removes permissions that a client was given at exactly this prefix, or exits with 1 if it has none of
    /// them
    #[command(after_help = "Example:\n  atomix permit remove billing own /billing")]
    Remove(Rules),
    /// Lists the ACL rules and the IDs of the access tokens
    #[command(after_help = "\
Example:
  atomix permit list

Columns of the table of rules:
  client  The client that the rule applies to.
  rights  The client's permissions.
  prefix  The path at and below which the client has these permissions.

Columns of the table of access tokens:
  token   The token's ID, which you can pass to `atomix permit token remove`.
  client  The client that the token identifies.")]
    List(ClusterQuery),
    /// Removes all ACL rules, so that every client can do everything. Access tokens are kept
    Clear(Cluster),
    /// Creates or removes an access token
    #[command(subcommand)]
    Token(PermitToken),
}

/// Subcommands of `atomix permit token`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum PermitToken {
    /// Creates an access token and prints it. Save it, because the cluster only stores its hash
    #[command(after_help = "Example:\n  (umask 077; atomix permit token add billing > billing.token)")]
    Add {
        /// Name of the client that the token identifies
        client: String,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Removes an access token and ends the sessions that use it
    Remove {
        /// ID of the token, as shown by `atomix permit list`
        id: u64,
        #[command(flatten)]
        guarded: LockoutGuard,
    },
}

/// The permissions of one client at one path prefix.
#[derive(Debug, Args)]
pub(crate) struct Rules {
    /// Name of the client, as given in its certificate or access token. Without TLS, use `anonymous` for
    /// clients that have no token
    pub(crate) client: String,
    /// Comma-separated permissions: read, write (change data and send messages), own (hold locks, run in
    /// elections and join groups), or manage (everything)
    #[arg(value_parser = rights)]
    pub(crate) rights: Box<[Right]>,
    /// Path that the rule covers, including everything below it. For example, /jobs covers /jobs/nightly but
    /// not /jobs2
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) prefix: String,
    #[command(flatten)]
    pub(crate) guarded: LockoutGuard,
}

/// Options for a change that could lock out every client with the `manage` permission.
#[derive(Debug, Args)]
pub(crate) struct LockoutGuard {
    /// Make the change even if it leaves no client with both an access token and the `manage` permission at /
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
}

/// Subcommands of `atomix cert`.
#[derive(Debug, Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  atomix cert init prod --dir tls
  atomix cert client operator --dir tls
  atomix cert server 10.0.0.1:8701 --dir tls --out tls/server-1

Each command prints the paths of the certificate and private key that it wrote. To renew a
certificate, run the same command again. The files keep their owner, group and mode, and running
servers pick them up without a restart.

Servers that run with --tls-ca-key issue their own certificates, and don't need `atomix cert server`.
Never copy ca.key to clients, because anyone who has it can create a certificate for any identity.")]
pub(crate) enum Cert {
    /// Creates the cluster's certificate authority (CA) as ca.pem and ca.key. Never overwrites an existing CA
    Init {
        /// Name for the cluster, such as prod
        cluster: String,
        /// Directory to write ca.pem and ca.key to
        #[arg(long, value_name = "DIRECTORY", default_value = ".")]
        dir: PathBuf,
        /// Days until the CA expires
        #[arg(long, default_value = "3650", value_parser = value_parser!(u32).range(1..))]
        days: u32,
        /// Allow a name that Go and Java can't use, such as `prod.`, to rotate a CA that already has it
        #[arg(long)]
        keep_name: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Issues or renews a server's certificate, and writes it to server-HOST-PORT.pem with its key
    Server {
        /// The server's advertised address, or its ID. If the server is moving, list both its old and its new
        /// address
        #[arg(required = true, value_name = "HOST:PORT", value_parser = server_name)]
        names: Vec<String>,
        /// Additional DNS names or IP addresses that clients use to reach the server
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        host: Vec<String>,
        #[command(flatten)]
        options: CertificateOptions,
    },
    /// Issues or renews a client's certificate, and writes it to NAME.pem and NAME.key
    Client {
        /// Name of the client, as used in ACL rules
        name: String,
        #[command(flatten)]
        options: CertificateOptions,
    },
}

/// Options for issuing a certificate.
#[derive(Debug, Args)]
pub(crate) struct CertificateOptions {
    /// Directory that contains ca.pem and ca.key
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    pub(crate) dir: PathBuf,
    /// Write the certificate and key to PATH.pem and PATH.key instead of to --dir
    #[arg(long, value_name = "PATH")]
    pub(crate) out: Option<PathBuf>,
    /// Days until the certificate expires
    #[arg(long, default_value = "365", value_parser = value_parser!(u32).range(1..))]
    pub(crate) days: u32,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
