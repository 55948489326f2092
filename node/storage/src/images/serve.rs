//! Gives peers parts of the images that are here. In: a pair of byte streams from an authenticated node; out: parts with
//! their proofs. Partial downloads are sent only to a node that asks for them by their key, and marked as unverified.

use super::{
    layout::Layout,
    partial,
    relay::Relays,
    tree::Tree,
    wire::{self, Answer, PART_MAX, Request},
};
use std::{io, sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use waifud_model::{digest::Blake3, ids::NodeId};

/// A peer that asks nothing for so long, or takes nothing of what it asked for, has lost interest.
const IDLE: Duration = Duration::from_secs(60);

/// Answers questions until the peer ends the stream.
pub(super) async fn serve(
    layout: &Layout,
    relays: &Relays,
    from: NodeId,
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut open: Option<(Blake3, Arc<Tree>)> = None;
    while let Some((request, accepts_referral)) = within_idle(wire::receive_flagged::<Request>(reader)).await? {
        let (answer, part) = if accepts_referral && let Some(node) = relays.refer(request, from) {
            (Answer::Referral(node), Vec::new())
        } else if let Some(image) = relays.arriving(request.version) {
            let part = image.part(request.start..request.end).await?;
            part.map_or((Answer::NotHere, Vec::new()), |part| (Answer::Part(part.len() as u64), part))
        } else {
            answer(layout, &mut open, request).await?
        };
        let reply = async {
            wire::send(writer, &answer).await?;
            writer.write_all(&part).await?;
            writer.flush().await
        };
        within_idle(reply).await?;
    }
    writer.shutdown().await
}

async fn within_idle<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(IDLE, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// The answer to one question. Questions of one stream are nearly always about one version, whose files stay open.
async fn answer(
    layout: &Layout,
    open: &mut Option<(Blake3, Arc<Tree>)>,
    request: Request,
) -> io::Result<(Answer, Vec<u8>)> {
    let Request { version, start, end } = request;
    let tree = match open.take().filter(|(of, _)| *of == version) {
        Some((_, tree)) => tree,
        None => match open_tree(layout.clone(), version).await? {
            Some(tree) => Arc::new(tree),
            None => return of_download(layout.clone(), request).await,
        },
    };
    *open = Some((version, tree.clone()));
    if start >= end || end > tree.len() || end - start > PART_MAX {
        return Ok((Answer::Refused, Vec::new()));
    }
    match tokio::task::spawn_blocking(move || tree.encode(start..end)).await? {
        Ok(part) => Ok((Answer::Part(part.len() as u64), part)),
        Err(error) => {
            tracing::error!(%version, start, end, %error, "an image on this node's disk is damaged");
            if let Err(error) = layout.suspect_damage(version) {
                tracing::warn!(%version, %error, "a damaged image could not be marked");
            }
            Ok((Answer::Unreadable, Vec::new()))
        }
    }
}

async fn of_download(layout: Layout, Request { version, start, end }: Request) -> io::Result<(Answer, Vec<u8>)> {
    let len = end.saturating_sub(start).min(PART_MAX);
    let bytes = tokio::task::spawn_blocking(move || partial::read(&layout, version, start, len)).await??;
    Ok(bytes.map_or((Answer::NotHere, Vec::new()), |bytes| (Answer::Unverified(bytes.len() as u64), bytes)))
}

async fn open_tree(layout: Layout, version: Blake3) -> io::Result<Option<Tree>> {
    let open = move || match layout.find(version) {
        Some((path, _)) => Tree::open(version, &path, &layout.tree(version)).map(Some),
        None => Ok(None),
    };
    tokio::task::spawn_blocking(open).await?
}
