//! HTTP/1.1 for a load generator that shares its cores with the nodes: one connection, one request in flight,
//! nothing in between. What it costs is taken from whoever is measured.
//!
//! Left out: answers without `content-length`, which no node gives to what is asked here.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use jepsen_like_tests::{Failure, Result};

/// Room for an answer.
const READ_LEN: usize = 4 * 1024;

/// One connection.
#[derive(Debug)]
pub struct Wire {
    stream: TcpStream,
    address: String,
    out: Vec<u8>,
    read: BytesMut,
}

/// What came back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// `Pennon-Version`: what it was decided at.
    pub version: Option<u64>,
    /// The body.
    pub body: String,
}

impl Wire {
    /// Connects to `host:port`.
    ///
    /// # Errors
    /// When that fails.
    pub async fn open(address: &str) -> Result<Wire> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Wire {
            stream,
            address: address.to_owned(),
            out: Vec::new(),
            read: BytesMut::with_capacity(READ_LEN),
        })
    }

    /// Sends a request and reads the whole answer. `head` is the method and the path, `headers` are lines that
    /// end with `\r\n`.
    ///
    /// # Errors
    /// When the connection ends, the answer is none, or it does not come in time. The connection is then of no
    /// more use.
    pub async fn ask(
        &mut self,
        head: &str,
        headers: &str,
        body: &str,
        within: Duration,
    ) -> Result<Answer> {
        self.out.clear();
        let (address, length) = (&self.address, body.len().to_string());
        for part in [
            head,
            " HTTP/1.1\r\nhost: ",
            address,
            "\r\n",
            headers,
            "content-length: ",
            &length,
            "\r\n\r\n",
            body,
        ] {
            self.out.extend_from_slice(part.as_bytes());
        }
        let exchange = async {
            self.stream.write_all(&self.out).await?;
            loop {
                if self.stream.read_buf(&mut self.read).await? == 0 {
                    return Err(Failure::new("the connection ended before the answer"));
                }
                if let Some(answer) = take(&mut self.read)? {
                    return Ok(answer);
                }
            }
        };
        match tokio::time::timeout(within, exchange).await {
            Ok(answer) => answer.map_err(|why| Failure::during(head, why)),
            Err(_) => Err(Failure::during(head, format!("nothing within {within:?}"))),
        }
    }
}

/// Takes an answer from what was read; `None` when more must come.
fn take(read: &mut BytesMut) -> Result<Option<Answer>> {
    let Some(end) = read.windows(4).position(|four| four == b"\r\n\r\n") else {
        return Ok(None);
    };
    let none = || Failure::new("this is no answer of HTTP/1.1 with a content-length");
    let head = std::str::from_utf8(&read[..end]).map_err(Failure::new)?;
    let mut lines = head.split("\r\n");
    let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 "));
    let status = status.and_then(|line| line.get(..3)?.parse().ok());
    let status = status.ok_or_else(none)?;
    let (mut length, mut version) = (None, None);
    for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
        if name.eq_ignore_ascii_case("content-length") {
            length = value.parse::<usize>().ok();
        } else if name.eq_ignore_ascii_case("pennon-version") {
            version = value.parse().ok();
        }
    }
    let length = length.ok_or_else(none)?;
    let body = end + 4;
    if read.len() < body + length {
        return Ok(None);
    }
    read.advance(body);
    let body = String::from_utf8_lossy(&read.split_to(length)).into_owned();
    Ok(Some(Answer {
        status,
        version,
        body,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_taken_when_all_of_it_is_there() {
        let text =
            b"HTTP/1.1 409 Conflict\r\nContent-Length: 3\r\npennon-version: 17\r\n\r\nabcHTTP";
        let mut read = BytesMut::new();
        for (at, byte) in text[..text.len() - 4].iter().enumerate() {
            assert_eq!(take(&mut read).unwrap(), None, "after {at} bytes");
            read.extend_from_slice(&[*byte]);
        }
        read.extend_from_slice(b"HTTP");
        let answer = take(&mut read).unwrap().unwrap();
        let expected = Answer {
            status: 409,
            version: Some(17),
            body: "abc".into(),
        };
        assert_eq!(answer, expected);
        assert_eq!(&read[..], b"HTTP", "what follows is left");
        for wrong in ["HTTP/1.1 200 OK\r\n\r\n", "HTTP/2 200\r\n\r\n", "\r\n\r\n"] {
            assert!(take(&mut wrong.as_bytes().into()).is_err(), "{wrong:?}");
        }
    }
}
