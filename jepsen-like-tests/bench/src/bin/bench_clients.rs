//! Holds many Rust clients for `scripts/bench relays`. It prints a line once all are connected, and runs until it is killed.

use std::process::ExitCode;

use clap::Parser;
use jepsen_like_tests::{Failure, Result, tool};
use pennon_bench::machine;
use pennon_client::ClientBuilder;
use pennon_evaluator::wire::{
    Ages, FRAME_LEN_MAX_DEFAULT, FrameDecoder, MEDIA_TYPE_FRAMES, PROTOCOL_FRAMES, SharedFrame,
    StreamMessage,
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

#[derive(Parser)]
struct Settings {
    /// The number of clients. The PENNON_* variables say where they connect
    count: usize,
    /// Open bare streams, which decode and acknowledge each change but keep no flags. Without TLS
    #[arg(long)]
    bare: bool,
}

fn main() -> ExitCode {
    tool::run(run)
}

async fn run(settings: Settings) -> Result<()> {
    machine::raise_open_files();
    let mut clients = Vec::new();
    let mut streams = JoinSet::new();
    for n in 0..settings.count {
        if settings.bare {
            streams.spawn(BareStream::open(n).await?.follow());
            continue;
        }
        let builder = ClientBuilder::from_env().map_err(Failure::new)?;
        let client = builder.exposure_capacity(16).connect().await;
        clients.push(client.map_err(Failure::new)?);
    }
    tool::print(format!("{} connected", settings.count))?;
    match streams.join_next().await {
        Some(ended) => ended.map_err(Failure::new)?,
        None => std::future::pending().await,
    }
}

struct BareStream {
    socket: TcpStream,
    decoder: FrameDecoder,
}

impl BareStream {
    async fn open(n: usize) -> Result<Self> {
        let variable = |name| std::env::var(name).map_err(Failure::new);
        let url = variable("PENNON_URL")?;
        let address = url.trim_start_matches("http://");
        let mut socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let request = format!(
            "GET /v1/environments/{}/stream?client=bare-{}-{n} HTTP/1.1\r\nhost: {address}\r\n\
             authorization: Bearer {}\r\npennon-client-instance: {n}\r\naccept: {MEDIA_TYPE_FRAMES}\r\n\
             connection: upgrade\r\nupgrade: {PROTOCOL_FRAMES}\r\n\r\n",
            variable("PENNON_ENV")?,
            std::process::id(),
            variable("PENNON_TOKEN")?,
        );
        socket.write_all(request.as_bytes()).await?;
        let mut reader = BufReader::new(socket);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head).await? > 0 {}
        if !head.starts_with("HTTP/1.1 101 ") {
            return Err(Failure::new(format!("the stream was refused: {head:?}")));
        }
        let mut decoder = FrameDecoder::new(FRAME_LEN_MAX_DEFAULT);
        decoder.push(reader.buffer());
        Ok(Self {
            socket: reader.into_inner(),
            decoder,
        })
    }

    /// Acknowledges only versions whose snapshot or delta has arrived. It ends only with an error.
    async fn follow(mut self) -> Result<()> {
        loop {
            while let Some((_, message)) = self.decoder.pull().map_err(Failure::new)? {
                if let StreamMessage::Snapshot { version, .. }
                | StreamMessage::Delta { to: version, .. } = message
                {
                    let receipt = SharedFrame::encode(&StreamMessage::Acknowledge { version });
                    let receipt = receipt.map_err(Failure::new)?;
                    let bytes = [&receipt.header(Ages::default())[..], receipt.body()].concat();
                    self.socket.write_all(&bytes).await?;
                }
            }
            if self.socket.read_buf(self.decoder.space()).await? == 0 {
                return Err(Failure::new("the server ended a stream"));
            }
        }
    }
}
