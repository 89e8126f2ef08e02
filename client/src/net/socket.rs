//! A TCP connection that acknowledges late.
//!
//! A stream only brings, so the kernel acknowledges each message at once: that is a fifth of what a message costs a
//! client, and nodes would take in acknowledgements while others still wait for the same change. Put off, one goes with
//! what is sent next, or alone after some 40 ms. (A proxy in between that waits for them with small pieces, as TCP does unless
//! told otherwise, holds the second of two changes for that long. Nodes do not.)

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::platform::process::Process;

/// The connection.
pub(crate) struct Socket(TcpStream, #[cfg_attr(not(unix), allow(dead_code))] Process);

impl Socket {
    pub(crate) fn new(stream: TcpStream) -> Socket {
        Socket(stream, Process::default())
    }
}

/// Forked children hold copies of the descriptor. Closing ours alone would leave the node a stream that never sends a receipt.
#[cfg(unix)]
impl Drop for Socket {
    fn drop(&mut self) {
        if !self.1.has_forked() {
            let _ = rustix::net::shutdown(&self.0, rustix::net::Shutdown::Both);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.0.poll_read_ready(cx))?;
        // The kernel forgets it with each one that it had to send alone. Where it cannot be asked for, nothing is lost.
        #[cfg(target_os = "linux")]
        let _ = rustix::net::sockopt::set_tcp_quickack(&self.0, false);
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::net::sockopt::tcp_quickack;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn what_comes_is_not_acknowledged_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = TcpStream::connect(listener.local_addr().unwrap());
        let (stream, accepted) = tokio::join!(connect, listener.accept());
        let (mut here, mut there) = (Socket::new(stream.unwrap()), accepted.unwrap().0);
        assert!(tcp_quickack(&here.0).unwrap(), "as the kernel does");
        there.write_all(b"news").await.unwrap();
        let mut news = [0; 4];
        here.read_exact(&mut news).await.unwrap();
        assert_eq!(&news, b"news");
        assert!(!tcp_quickack(&here.0).unwrap());
        here.write_all(b"thanks").await.unwrap();
        drop(here);
        let mut all = String::new();
        there.read_to_string(&mut all).await.unwrap();
        assert_eq!(all, "thanks");
    }

    #[tokio::test]
    async fn a_copy_of_the_descriptor_does_not_keep_the_connection_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = TcpStream::connect(listener.local_addr().unwrap());
        let (stream, accepted) = tokio::join!(connect, listener.accept());
        let here = Socket::new(stream.unwrap());
        let _copy = rustix::io::dup(&here.0).unwrap();
        drop(here);
        let mut there = accepted.unwrap().0;
        let end = tokio::time::timeout(std::time::Duration::from_secs(20), there.read_u8()).await;
        assert_eq!(
            end.unwrap().unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }
}
