//! `vnc`: makes a VM's screen available to any VNC viewer on this machine.
//!
//! Viewers connect to a local port, one at a time; the RFB bytes are forwarded to and from the VM's node. There is no password.
//! Instead the kernel's table of sockets says which user has connected, and others are refused.

mod owner;

use crate::{complete, context::Context, exit::Failure, output};
use bytes::BytesMut;
use std::{
    net::SocketAddr,
    process::{Command, Stdio},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use waifud_api::{
    client::{ConsoleReader, ConsoleWriter, Frame},
    exit::Exit,
};
use waifud_model::{name::VmName, observed::VmState};

/// How much to read from a viewer at once: keys and mouse movements are small, pasted text is not.
const CHUNK: usize = 16 << 10;

#[derive(Debug, clap::Args)]
#[command(
    before_help = "Examples:
  waifuctl vnc web-1 --open
  waifuctl vnc web-1 --listen 127.0.0.1:5901",
    after_help = "Prints the address for the viewer and runs until Ctrl-C. One viewer can connect at a time. \
                  Only your own user can connect; after sudo, also the one who has called it."
)]
pub(crate) struct Args {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Address to listen on; port 0 chooses a free port
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Let everyone who reaches the port control the VM, without a password; needed for other machines
    #[arg(long)]
    anyone: bool,
    /// Open the desktop's viewer for vnc:// addresses
    #[arg(long)]
    open: bool,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { name, listen, anyone, open } = args;
    if !listen.ip().is_loopback() && !anyone {
        return Err(Failure::Usage(format!(
            "users of other machines cannot be identified; forward a port of 127.0.0.1 with ssh -L, or add --anyone to let \
             everyone who reaches {listen} control the VM"
        )));
    }
    let vm = context.value(context.client.vm(&name).await?);
    let state = vm.status.state;
    if vm.status.silent.is_none() && matches!(state, VmState::Stopped | VmState::Failed | VmState::Crashed) {
        let message = format!("{name} is not running: it is {state}");
        return Err(Failure::ended(Exit::Failed, message, format!("waifuctl start {name}")));
    }
    let fault = |source| Failure::Io { what: "a local port", source };
    let listener = TcpListener::bind(listen).await.map_err(fault)?;
    let address = format!("vnc://{}", listener.local_addr().map_err(fault)?);
    // Fails early if the screen is not available.
    let (_, _, probe) = context.client.vnc(&name).await?;
    probe.close().await;
    output::stdout(&format!("{address}\n"))?;
    context.hint(&format!("Connect a VNC viewer to see the screen of {name}. Press Ctrl-C to stop."));
    if open {
        let mut viewer = Command::new("xdg-open");
        viewer.arg(&address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if let Err(error) = viewer.spawn() {
            context.hint(&format!("could not open a viewer: xdg-open: {error}; connect one to {address}"));
        }
    }
    tokio::select! {
        end = serve(context, &name, &listener, anyone) => end,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

/// Serves one viewer at a time. A failed connection is reported, and the next viewer is still served.
async fn serve(context: &Context, vm: &VmName, listener: &TcpListener, anyone: bool) -> Result<(), Failure> {
    loop {
        let (viewer, _) = listener.accept().await.map_err(|source| Failure::Io { what: "a local port", source })?;
        if !anyone && let Err(why) = owner::check(&viewer) {
            context.hint(&format!("refused a viewer: {why}; --anyone admits every user"));
            continue;
        }
        // Key presses are small and must not be delayed.
        let _ = viewer.set_nodelay(true);
        match context.client.vnc(vm).await {
            Ok((_, reader, writer)) => {
                if let Some(why) = carry(viewer, reader, writer).await {
                    context.hint(&format!("the screen of {vm} ended: {why}; connect the viewer again"));
                }
            }
            Err(error) => context.hint(&format!("the screen of {vm} is not available: {error}")),
        }
    }
}

/// Forwards bytes until either side ends; returns the reason unless the viewer disconnected.
async fn carry(viewer: TcpStream, mut reader: ConsoleReader, mut writer: ConsoleWriter) -> Option<String> {
    let (mut typed, mut shown) = viewer.into_split();
    let to_viewer = async {
        loop {
            match reader.next().await {
                Ok(Frame::Bytes(bytes)) if shown.write_all(&bytes).await.is_err() => return None,
                Ok(_) => {}
                Err(end) => return Some(end.to_string()),
            }
        }
    };
    let to_guest = async {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            match typed.read_buf(&mut chunk).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {
                    if let Err(end) = writer.send(chunk.freeze()).await {
                        return Some(end.to_string());
                    }
                }
            }
        }
    };
    let end = tokio::select! { end = to_viewer => end, end = to_guest => end };
    writer.close().await;
    end
}
