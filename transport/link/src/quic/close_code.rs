//! Application error codes for closing QUIC connections and streams.

use quinn::VarInt;

/// Why one side closed. The numbers are on the wire and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseCode {
    /// The process is exiting.
    Goodbye,
    /// The closing side has forgotten the peer, but keeps running.
    Forgotten,
    /// Another connection between the same two peers is kept instead.
    Duplicate,
    /// A newer connection of the same peer replaced this one.
    Superseded,
    /// Handshake or hello took too long.
    HelloTimeout,
    /// The hello was understood and refused.
    HelloRefused,
    /// A stream carried an invalid frame. Used on streams.
    BadFrame,
    /// A limit on peers was reached.
    TooBusy,
    /// Credentials changed, and the connection's certificates are no longer accepted.
    Untrusted,
    /// The inbound message handler panicked.
    ReceiverFailed,
    /// A bulk transfer completed.
    BulkDone,
    /// A bulk transfer was aborted. Also used on streams.
    BulkAborted,
    /// The operator's certificate was revoked.
    Revoked,
}

impl CloseCode {
    const ALL: [Self; 13] = [
        Self::Goodbye,
        Self::Forgotten,
        Self::Duplicate,
        Self::Superseded,
        Self::HelloTimeout,
        Self::HelloRefused,
        Self::BadFrame,
        Self::TooBusy,
        Self::Untrusted,
        Self::ReceiverFailed,
        Self::BulkDone,
        Self::BulkAborted,
        Self::Revoked,
    ];

    pub(super) fn number(self) -> VarInt {
        VarInt::from_u32(match self {
            Self::Goodbye => 1,
            Self::Forgotten => 2,
            Self::Duplicate => 3,
            Self::Superseded => 4,
            Self::HelloTimeout => 5,
            Self::HelloRefused => 6,
            Self::BadFrame => 7,
            Self::TooBusy => 8,
            Self::Untrusted => 9,
            Self::ReceiverFailed => 10,
            Self::BulkDone => 11,
            Self::BulkAborted => 12,
            Self::Revoked => 13,
        })
    }

    pub(super) fn from_number(number: VarInt) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_its_own_number() {
        for code in CloseCode::ALL {
            assert_eq!(CloseCode::from_number(code.number()), Some(code));
        }
        assert_eq!(CloseCode::from_number(VarInt::from_u32(0)), None);
    }
}
