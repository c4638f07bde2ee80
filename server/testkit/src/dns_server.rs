//! A DNS server on loopback that knows SRV and PTR records. Like every one it sends by UDP what has room in 512 bytes, and the
//! rest to those who come again by TCP.

use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

const DATAGRAM_BYTES_MAX: usize = 512;

/// The records of a name: host and port. `None`: the server cannot say.
pub type Records = Option<Vec<(String, u16)>>;

/// Serves for as long as the test runs, and says where.
pub async fn serve(records: impl Fn(&str) -> Records + Send + 'static) -> SocketAddr {
    let (datagrams, streams) = loop {
        let streams = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        // Somebody else may have the same port for datagrams.
        if let Ok(datagrams) = UdpSocket::bind(streams.local_addr().unwrap()).await {
            break (datagrams, streams);
        }
    };
    let address = datagrams.local_addr().unwrap();
    tokio::spawn(async move {
        let mut question = [0; DATAGRAM_BYTES_MAX];
        loop {
            tokio::select! {
                biased;
                received = datagrams.recv_from(&mut question) => {
                    let (length, client) = received.unwrap();
                    let mut whole = answer(&question[..length], &records);
                    if whole.len() > DATAGRAM_BYTES_MAX {
                        whole = cut(&question[..length]);
                    }
                    datagrams.send_to(&whole, client).await.unwrap();
                }
                accepted = streams.accept() => {
                    let (mut stream, _) = accepted.unwrap();
                    let mut question = vec![0; stream.read_u16().await.unwrap().into()];
                    stream.read_exact(&mut question).await.unwrap();
                    let whole = answer(&question, &records);
                    stream.write_u16(whole.len().try_into().unwrap()).await.unwrap();
                    stream.write_all(&whole).await.unwrap();
                }
            }
        }
    });
    address
}

fn answer(question: &[u8], records: &impl Fn(&str) -> Records) -> Vec<u8> {
    let mut packet = Packet::parse(question).unwrap().into_reply();
    let name = packet.questions[0].qname.clone();
    let found = records(&name.to_string());
    *packet.rcode_mut() = match &found {
        None => RCODE::ServerFailure,
        Some(found) if found.is_empty() => RCODE::NameError,
        Some(_) => RCODE::NoError,
    };
    for (host, port) in found.into_iter().flatten() {
        let target = Name::new(&host).unwrap().into_owned();
        let record = match name.to_string().ends_with(".arpa") {
            true => RData::PTR(target.into()),
            false => RData::SRV(SRV { priority: 0, weight: 0, port, target }),
        };
        packet.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 60, record));
    }
    packet.build_bytes_vec().unwrap()
}

/// That there is more than has room.
fn cut(question: &[u8]) -> Vec<u8> {
    let mut packet = Packet::parse(question).unwrap().into_reply();
    packet.set_flags(PacketFlag::TRUNCATION);
    packet.build_bytes_vec().unwrap()
}
