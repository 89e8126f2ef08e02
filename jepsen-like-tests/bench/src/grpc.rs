//! Just enough gRPC to read, write and watch a key of etcd.
//!
//! Field numbers are those of etcd's `rpc.proto` and `kv.proto`. Deriving the messages needs no `protoc`.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jepsen_like_tests::{Failure, Result};
use prost::Message;

/// In front of each message: whether it is compressed, and its length.
const PREFIX_LEN: usize = 5;
/// No message read here is longer.
const MESSAGE_LEN_MAX: usize = 4 << 20;

/// The header of every response.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Header {
    /// The responding member.
    #[prost(uint64, tag = "2")]
    pub member: u64,
    /// The revision of the store.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
}

/// What a watch is told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchAnswer {
    /// Who says so.
    pub header: Header,
    /// The watch stands.
    pub created: bool,
    /// The watch is over.
    pub canceled: bool,
    /// The revision of each event.
    pub events: Vec<u64>,
}

/// The status of a member.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberStatus {
    /// The response header.
    #[prost(message, required, tag = "1")]
    pub header: Header,
    /// Its release.
    #[prost(string, tag = "2")]
    pub version: String,
    /// The member that it follows.
    #[prost(uint64, tag = "4")]
    pub leader: u64,
}

/// A put; without a value also a range of one key.
#[derive(Clone, PartialEq, Eq, Message)]
struct Pair {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct WatchRequest {
    #[prost(message, required, tag = "1")]
    create: WatchCreation,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct WatchCreation {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bool, tag = "4")]
    progress_notify: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Operation {
    #[prost(message, required, tag = "2")]
    put: Pair,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Compare {
    #[prost(uint64, tag = "2")]
    target: u64,
    #[prost(bytes = "vec", tag = "3")]
    key: Vec<u8>,
    #[prost(uint64, required, tag = "6")]
    mod_revision: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct TxnRequest {
    #[prost(message, required, tag = "1")]
    compare: Compare,
    #[prost(message, required, tag = "2")]
    success: Operation,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct TxnResponse {
    #[prost(message, required, tag = "1")]
    header: Header,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct KeyValue {
    #[prost(uint64, tag = "3")]
    mod_revision: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Event {
    #[prost(message, required, tag = "2")]
    kv: KeyValue,
}

/// The response to a range or a put.
#[derive(Clone, PartialEq, Eq, Message)]
struct KvResponse {
    #[prost(message, required, tag = "1")]
    header: Header,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct WatchResponse {
    #[prost(message, required, tag = "1")]
    header: Header,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

fn pair(key: &[u8], value: &[u8]) -> Pair {
    let (key, value) = (key.into(), value.into());
    Pair { key, value }
}

/// Asks to watch one key from now on.
pub fn watch_request(key: &[u8]) -> Bytes {
    // Without progress notifications, an idle watch could not tell a quiet cluster from a dead one, as a stream can.
    let create = WatchCreation {
        key: key.to_vec(),
        progress_notify: true,
    };
    framed(&WatchRequest { create })
}

/// Asks to put a value.
pub fn put_request(key: &[u8], value: &[u8]) -> Bytes {
    framed(&pair(key, value))
}

/// Asks to put a value if the key was last changed at this revision; 0: if it is not there.
pub fn put_if_request(key: &[u8], value: &[u8], revision: u64) -> Bytes {
    const MOD: u64 = 2;
    let compare = Compare {
        target: MOD,
        key: key.into(),
        mod_revision: revision,
    };
    let success = Operation {
        put: pair(key, value),
    };
    framed(&TxnRequest { compare, success })
}

/// The revision that a conditional put made; an error when the condition did not hold.
pub fn read_put_if_answer(message: &[u8]) -> Result<u64> {
    let response: TxnResponse = read(message)?;
    match response.succeeded {
        true => Ok(response.header.revision),
        false => Err(Failure::new("the key was changed by somebody else")),
    }
}

/// Asks for a value, linearizably.
pub fn get_request(key: &[u8]) -> Bytes {
    framed(&pair(key, b""))
}

/// How many values were found.
pub fn read_get_answer(message: &[u8]) -> Result<usize> {
    Ok(read::<KvResponse>(message)?.kvs.len())
}

/// Asks for a member's status.
pub fn status_request() -> Bytes {
    framed(&())
}

/// Reads a watch response.
pub fn read_watch_answer(message: &[u8]) -> Result<WatchAnswer> {
    let response: WatchResponse = read(message)?;
    let events = response.events.iter().map(|event| event.kv.mod_revision);
    Ok(WatchAnswer {
        header: response.header,
        created: response.created,
        canceled: response.canceled,
        events: events.collect(),
    })
}

/// The header of the response to a put.
pub fn read_put_answer(message: &[u8]) -> Result<Header> {
    Ok(read::<KvResponse>(message)?.header)
}

/// Reads a member's status.
pub fn read_member_status(message: &[u8]) -> Result<MemberStatus> {
    read(message)
}

fn read<T: Message + Default>(message: &[u8]) -> Result<T> {
    T::decode(message).map_err(Failure::new)
}

/// Takes messages out of bytes that come in any portions.
#[derive(Debug, Default)]
pub struct Unframer {
    buffer: BytesMut,
}

impl Unframer {
    /// Adds what came.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next whole message.
    pub fn pull(&mut self) -> Result<Option<Bytes>> {
        let Some((prefix, rest)) = self.buffer.split_at_checked(PREFIX_LEN) else {
            return Ok(None);
        };
        let mut prefix = prefix;
        let (compressed, len) = (prefix.get_u8(), prefix.get_u32() as usize);
        if compressed != 0 || len > MESSAGE_LEN_MAX {
            return Err(Failure::new(format!(
                "a message of {len} bytes, compression {compressed}, is not expected"
            )));
        }
        if rest.len() < len {
            return Ok(None);
        }
        self.buffer.advance(PREFIX_LEN);
        Ok(Some(self.buffer.split_to(len).freeze()))
    }
}

fn framed(message: &impl Message) -> Bytes {
    let message = &message.encode_to_vec();
    let mut framed = BytesMut::with_capacity(PREFIX_LEN + message.len());
    framed.put_u8(0);
    framed.put_u32(message.len() as u32);
    framed.put_slice(message);
    framed.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put_varint(message: &mut BytesMut, number: u64) {
        prost::encoding::encode_varint(number, message);
    }

    fn put_bytes(message: &mut BytesMut, tag: u32, value: &[u8]) {
        prost::encoding::bytes::encode(tag, &value.to_vec(), message);
    }

    #[test]
    fn requests_have_the_bytes_that_etcd_reads() {
        assert_eq!(
            &watch_request(b"k")[..],
            &[0, 0, 0, 0, 7, 0x0a, 5, 0x0a, 1, b'k', 0x20, 1]
        );
        let put = put_request(b"k", b"v");
        assert_eq!(&put[..], &[0, 0, 0, 0, 6, 0x0a, 1, b'k', 0x12, 1, b'v']);
        assert_eq!(&status_request()[..], &[0; 5]);
        let put_if = put_if_request(b"k", b"v", 300);
        let compare = [0x10, 2, 0x1a, 1, b'k', 0x30, 0xac, 2];
        let put = [0x12, 6, 0x0a, 1, b'k', 0x12, 1, b'v'];
        assert_eq!(
            &put_if[5..],
            [&[0x0a, 8], &compare[..], &[0x12, 8], &put[..]].concat()
        );
        // A length of two bytes.
        assert_eq!(&put_request(b"", &[7; 300])[5..8], &[0x12, 0xac, 2]);
    }

    #[test]
    fn an_answer_is_read_and_what_is_unknown_is_skipped() {
        let mut bytes = BytesMut::new();
        let mut header = BytesMut::new();
        for (number, value) in [(1, 9), (2, u64::MAX), (3, 300), (4, 2)] {
            put_varint(&mut header, number << 3);
            put_varint(&mut header, value);
        }
        put_bytes(&mut bytes, 1, &header);
        bytes.extend_from_slice(&[3 << 3, 1]); // created
        bytes.extend_from_slice(&[0x41, 1, 2, 3, 4, 5, 6, 7, 8]); // eight fixed bytes
        bytes.extend_from_slice(&[0x45, 1, 2, 3, 4]); // four
        for revision in [5, 300] {
            let (mut pair, mut event) = (BytesMut::new(), BytesMut::new());
            put_bytes(&mut pair, 1, b"k");
            put_varint(&mut pair, 3 << 3);
            put_varint(&mut pair, revision);
            put_bytes(&mut event, 2, &pair);
            put_bytes(&mut bytes, 11, &event);
        }
        let read = read_watch_answer(&bytes).unwrap();
        let header = Header {
            member: u64::MAX,
            revision: 300,
        };
        assert_eq!((read.header, read.created), (header, true));
        assert_eq!((read.canceled, read.events), (false, vec![5, 300]));
        assert_eq!(read_put_answer(&bytes).unwrap(), header);
        for len in 1..bytes.len() {
            // Cut anywhere: fewer fields or an error, never a panic.
            let _ = read_watch_answer(&bytes[..len]);
        }
        assert!(read_watch_answer(&bytes[..10]).is_err());
        assert!(read_watch_answer(&[0xff; 11]).is_err());
    }

    #[test]
    fn messages_are_found_in_any_portions() {
        let bytes = [put_request(b"a", b"b"), status_request()].concat();
        let mut unframer = Unframer::default();
        let mut found = Vec::new();
        for byte in bytes {
            unframer.push(&[byte]);
            found.extend(unframer.pull().unwrap());
        }
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].len(), 6);
        unframer.push(&[1, 0, 0, 0, 0]);
        assert!(unframer.pull().is_err());
    }
}
