//! Ports of 127.0.0.1 for members. They lie below the kernel's own range: a member that dials a dead one's port out of that
//! range can get the very same port for its own end, and then talks to itself.

use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

const PORTS: Range<u16> = 11_000..31_000;
const BLOCK: u16 = 1_000;
/// A program that has used this many blocks reuses its oldest, so that a long run leaves blocks for other programs.
const BLOCKS_MAX: usize = 8;

/// Ports that no other program of these tests takes while this one runs: they look free while a member is stopped that will come
/// back to them, so each program holds the first port of its block, by which the others know.
struct Block {
    _held: TcpListener,
    left: Range<u16>,
}

impl Block {
    fn claim() -> Block {
        // Not where the last program began: members that it left behind may still dial theirs.
        let blocks = PORTS.len() / usize::from(BLOCK);
        let firsts = PORTS.step_by(usize::from(BLOCK)).cycle().skip(std::process::id() as usize % blocks);
        let claimed = firsts.take(blocks).find_map(|first| {
            let held = TcpListener::bind(("127.0.0.1", first)).ok()?;
            Some(Block { _held: held, left: first + 1..first + BLOCK })
        });
        claimed.unwrap_or_else(|| panic!("every {BLOCK}th port of {PORTS:?} is in use"))
    }

    fn rewound(self) -> Block {
        Block { left: self.left.end - BLOCK + 1..self.left.end, ..self }
    }
}

/// Asked by dialing. Whoever tries to listen on it may hold it for longer than he knows: a program that another thread starts
/// just then has all that is open, until it is the program that was asked for.
fn is_free(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_err()
}

/// A port that nobody listens on, and that nobody else is given.
pub fn free_port() -> u16 {
    static BLOCKS: Mutex<Vec<Block>> = Mutex::new(Vec::new());
    let mut blocks = BLOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let left = blocks.last_mut().and_then(|block| block.left.find(|port| is_free(*port)));
        if let Some(port) = left {
            return port;
        }
        let next = if blocks.len() < BLOCKS_MAX { Block::claim() } else { blocks.remove(0).rewound() };
        blocks.push(next);
    }
}
