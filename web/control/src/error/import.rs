//! Problems for images that could not be imported.

use crate::ports::ImportError;
use waifud_api::problem::{Problem, ProblemCode};

pub(super) fn describe(error: &ImportError) -> Problem {
    let problem = |code| Problem::new(code, error.to_string());
    match error {
        ImportError::Checksum { .. } => problem(ProblemCode::ChecksumMismatch)
            .with_remedy("get the file and its published checksum again; nothing of this one was kept"),
        ImportError::NotAnImage(_) => problem(ProblemCode::BadImage)
            .with_remedy("give one qcow2, raw, vmdk or vdi file, or an ISO; it may be compressed"),
        ImportError::TooLarge(_) => problem(ProblemCode::TooLarge),
        ImportError::NoSpace { .. } => problem(ProblemCode::DiskFull)
            .with_remedy("free some space on this node, or send it to another one; nothing of this one was kept"),
        ImportError::Url(_) => problem(ProblemCode::UrlNotAllowed)
            .with_remedy("give an http or https URL outside the nodes' own networks, or download it and add the file"),
        ImportError::Download(_) => problem(ProblemCode::DownloadFailed)
            .with_remedy("check the URL and try again, or download it yourself and add the file"),
        ImportError::Cancelled => problem(ProblemCode::DownloadFailed).with_remedy("waifuctl audit shows who did it"),
        ImportError::BrokenOff(_) => problem(ProblemCode::Invalid),
        ImportError::Store(_) => {
            Problem::new(ProblemCode::Internal, "the image store of this node failed; nothing of the image was kept")
                .with_remedy("look for the request id in the log of the node, or send it to another node")
        }
    }
}
