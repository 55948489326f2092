//! The exit statuses of the command line. Scripts rely on them, so they are part of the interface.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Failed = 1,
    /// The command line, or a value in it, is invalid.
    Usage = 2,
    NotFound = 3,
    NoQuorum = 4,
    Unreachable = 5,
    /// The command stopped waiting, but the work continues.
    TimedOut = 6,
    /// The request conflicts with a name, a newer change, or an object in use.
    Conflict = 7,
    /// Only a part of several operations succeeded.
    Partly = 8,
    NotAllowed = 9,
    /// The reader of the output ended first. Shells give this code to a program that SIGPIPE has ended.
    Closed = 141,
}

impl Exit {
    pub const ALL: [Self; 11] = [
        Self::Done,
        Self::Failed,
        Self::Usage,
        Self::NotFound,
        Self::NoQuorum,
        Self::Unreachable,
        Self::TimedOut,
        Self::Conflict,
        Self::Partly,
        Self::NotAllowed,
        Self::Closed,
    ];

    pub const fn code(self) -> u8 {
        self as u8
    }

    /// A short description for the help.
    pub const fn meaning(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed => "refused or failed",
            Self::Usage => "the command line, or a value in it, cannot be right",
            Self::NotFound => "there is no such VM, template, version, node, peer or token",
            Self::NoQuorum => "the cluster has no quorum: it answers, but takes no changes",
            Self::Unreachable => "no endpoint could be reached",
            Self::TimedOut => "the wait ended first; the work goes on",
            Self::Conflict => "it collides with a name, a newer change, or a use",
            Self::Partly => "some of several things were done, others not",
            Self::NotAllowed => "the caller may not: no token, a bad one, or too small a role",
            Self::Closed => "the reader of the output ended first, and cut the work short; lists end with 0",
        }
    }
}
