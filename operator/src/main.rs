//! The `chat-operator` binary: flags, logs, the health and metrics port, and the controller.

use std::{io::IsTerminal as _, net::SocketAddr, process::ExitCode, sync::Arc};

use anyhow::Context as _;
use axum::{Router, http::header::CONTENT_TYPE, routing::get};
use chat_operator::{
    controller, crd, leader,
    metrics::Metrics,
    nodes::HttpNodes,
    reconcile::{Options, Reconciler, parse_image},
};
use clap::{Parser, Subcommand, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

/// Runs chatd clusters on Kubernetes from ChatCluster resources.
#[derive(Parser)]
#[command(name = "chat-operator", version)]
struct Flags {
    #[command(subcommand)]
    command: Option<Command>,
    /// The operator's own namespace, which holds its Lease [default: that of the kubeconfig]
    #[arg(long, env = "CHAT_OPERATOR_NAMESPACE")]
    namespace: Option<String>,
    /// The only namespace to watch; empty means all
    #[arg(long, env = "CHAT_OPERATOR_WATCH_NAMESPACE", default_value = "")]
    watch_namespace: String,
    /// The name of this instance in leader election [default: a random name]
    #[arg(long, env = "CHAT_OPERATOR_IDENTITY")]
    identity: Option<String>,
    /// The chatd image for new clusters that name none, as repository:tag
    #[arg(long, env = "CHAT_OPERATOR_DEFAULT_IMAGE", value_parser = parse_image,
          default_value = concat!("localhost/chatd:", env!("CARGO_PKG_VERSION")))]
    default_image: String,
    /// The address for /healthz, /readyz and /metrics
    #[arg(long, env = "CHAT_OPERATOR_LISTEN", default_value = "0.0.0.0:8080")]
    listen: SocketAddr,
    /// The format of the log
    #[arg(long, env = "CHAT_OPERATOR_LOG_FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// The log filter, such as info or chat_operator=debug,info
    #[arg(long, env = "CHAT_OPERATOR_LOG", default_value = "info")]
    log: String,
}

#[derive(Subcommand)]
enum Command {
    /// Prints the CustomResourceDefinition of ChatCluster
    Crd,
    /// Prints the CustomResourceDefinition of ChatBackup
    BackupCrd,
    /// Prints the reference of the ChatCluster fields as Markdown
    CrdReference,
}

#[derive(Clone, Copy, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    match flags.command {
        Some(Command::Crd) => print!("{}", crd::definition()),
        Some(Command::BackupCrd) => print!("{}", crd::backup_definition()),
        Some(Command::CrdReference) => print!("{}", crd::reference()),
        None => {
            if let Err(error) = run(flags) {
                eprintln!("chat-operator: {error:#}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

#[tokio::main(worker_threads = 2)]
async fn run(flags: Flags) -> anyhow::Result<()> {
    let filter = chat_input::log_filter::normalize(&flags.log)
        .map_err(anyhow::Error::msg)
        .and_then(|filter| Ok(EnvFilter::try_new(filter)?))
        .context("--log is not a log filter")?;
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr);
    match flags.log_format {
        LogFormat::Text => logs.init(),
        LogFormat::Json => logs.json().init(),
    }
    let client = kube::Client::try_default().await;
    let client =
        client.context("there is no Kubernetes configuration; set KUBECONFIG or run in a pod")?;
    let options = Options {
        namespace: flags
            .namespace
            .unwrap_or_else(|| client.default_namespace().into()),
        identity: flags
            .identity
            .unwrap_or_else(|| format!("{:016x}", rand::random::<u64>())),
        default_image: flags.default_image,
    };
    let metrics = Arc::new(Metrics::default());
    let listener = tokio::net::TcpListener::bind(flags.listen).await;
    let listener =
        listener.with_context(|| format!("--listen {} cannot be bound", flags.listen))?;
    let mut terminate = signal(SignalKind::terminate())?;
    let shutdown = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let watched = Some(flags.watch_namespace.as_str()).filter(|it| !it.is_empty());
    let work = || async {
        let _leading = metrics.lead();
        let reconciler = Reconciler::new(
            client.clone(),
            Arc::new(HttpNodes),
            options.clone(),
            Arc::clone(&metrics),
        );
        controller::run(&client, watched, Arc::new(reconciler)).await;
    };
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        identity = options.identity,
        "the operator is waiting for its Lease"
    );
    tokio::select! {
        served = axum::serve(listener, routes(Arc::clone(&metrics))) => served.context("the metrics port failed"),
        () = Box::pin(leader::run(&client, &options, work, shutdown)) => {
            controller::end_exemptions(&client, watched).await;
            Ok(())
        }
    }
}

/// A standby instance is ready too, so that a Deployment with several replicas can roll.
fn routes(metrics: Arc<Metrics>) -> Router {
    let format = [(
        CONTENT_TYPE,
        "application/openmetrics-text; version=1.0.0; charset=utf-8",
    )];
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(|| async { "ok\n" }))
        .route(
            "/metrics",
            get(move || async move { (format, metrics.encode()) }),
        )
}
