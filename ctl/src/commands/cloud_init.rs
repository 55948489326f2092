//! `cluster cloud-init`: the default user-data and vendor-data of all guests in the cluster.

use crate::{
    context::Context,
    documents::{Sources, filled, is_stdin},
    edit::{self, Target},
    exit::Failure,
    output, wait,
};
use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
};
use waifud_api::{
    client::IdempotencyKey,
    cloud_init::{CloudDefaults, CloudInitSaved},
    user_data::UserDataIn,
};
use waifud_model::ids::Generation;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the cluster's cloud-init documents
    #[command(before_help = "Examples:
  waifuctl cluster cloud-init show
  waifuctl cluster cloud-init show vendor-data")]
    Show {
        /// Print only this document, unchanged
        #[arg(value_enum)]
        document: Option<Document>,
    },
    /// Edit the cluster's cloud-init documents, in $VISUAL or $EDITOR or from files
    #[command(before_help = "Examples:
  waifuctl cluster cloud-init edit
  waifuctl cluster cloud-init edit vendor-data
  waifuctl cluster cloud-init edit --user-data house-rules.yaml")]
    Edit(Edit),
}

/// The arguments of `cluster cloud-init edit`.
#[derive(Debug, clap::Args)]
pub(crate) struct Edit {
    /// Document to open in the editor
    #[arg(value_enum, default_value_t, conflicts_with_all = ["user_data", "vendor_data"])]
    document: Document,
    /// File with the default user-data; a VM's own is merged over it; - is stdin. An empty file removes it
    #[arg(short, long, value_name = "FILE")]
    user_data: Option<PathBuf>,
    /// File with the vendor-data, which guests may ignore; - is stdin. An empty file removes it
    #[arg(long, value_name = "FILE")]
    vendor_data: Option<PathBuf>,
}

/// One of the documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Document {
    /// Defaults that each VM's own user-data is merged over
    #[default]
    UserData,
    /// Data that a guest may ignore
    VendorData,
}

impl Document {
    const fn word(self) -> &'static str {
        match self {
            Self::UserData => "user-data",
            Self::VendorData => "vendor-data",
        }
    }

    const fn pick(self, documents: &CloudDefaults) -> Option<&UserDataIn> {
        match self {
            Self::UserData => documents.user_data.as_ref(),
            Self::VendorData => documents.vendor_data.as_ref(),
        }
    }
}

/// The editor's target: one of the cluster's documents.
#[derive(Debug)]
struct ClusterDocument {
    document: Document,
}

impl Target for ClusterDocument {
    type Documents = CloudDefaults;

    fn what(&self) -> String {
        format!("{} of the cluster", self.document.word())
    }

    fn stem(&self) -> String {
        self.document.word().to_owned()
    }

    fn text<'a>(&self, documents: &'a CloudDefaults) -> Option<&'a UserDataIn> {
        self.document.pick(documents)
    }

    fn set_text(&self, documents: &mut CloudDefaults, text: Option<UserDataIn>) {
        match self.document {
            Document::UserData => documents.user_data = text,
            Document::VendorData => documents.vendor_data = text,
        }
    }

    async fn decide(&mut self, _: &Context, _: &CloudDefaults, _: Generation) -> Result<(), Failure> {
        Ok(())
    }

    async fn read(&self, context: &Context) -> Result<(CloudDefaults, Generation), Failure> {
        Ok(context.value(context.client.cloud_defaults().await?))
    }

    async fn save(
        &self,
        context: &Context,
        documents: &CloudDefaults,
        expect: Generation,
    ) -> Result<CloudInitSaved, Failure> {
        let key = IdempotencyKey::random();
        let change = context.client.set_cloud_defaults(documents, expect, &key);
        Ok(context.value(wait::accepted(change).await?))
    }

    fn again(&self, path: &Path) -> String {
        format!("waifuctl cluster cloud-init edit --{} {}", self.document.word(), path.display())
    }
}

pub(super) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Show { document } => show(context, document).await,
        Command::Edit(args) => change(context, &args).await,
    }
}

async fn show(context: &Context, document: Option<Document>) -> Result<(), Failure> {
    let (documents, _) = context.value(context.client.cloud_defaults().await?);
    match document {
        Some(document) => output::bytes(document.pick(&documents).map(|data| data.0.as_bytes()).unwrap_or_default()),
        None => context.out.whole(&documents, |_| page(&documents)),
    }
}

/// Both documents, one below the other.
fn page(documents: &CloudDefaults) -> String {
    let mut page = String::new();
    for document in [Document::UserData, Document::VendorData] {
        let gap = if page.is_empty() { "" } else { "\n" };
        let text = match document.pick(documents).map(|data| data.0.as_bytes()) {
            None => "(none)\n".to_owned(),
            Some(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => text.split_inclusive('\n').map(|line| output::printable(line.trim_end()) + "\n").collect(),
                Err(_) => format!("({} bytes of binary data)\n", bytes.len()),
            },
        };
        let _ = write!(page, "{gap}{}:\n{text}", document.word());
    }
    page
}

async fn change(context: &Context, args: &Edit) -> Result<(), Failure> {
    let mut target = ClusterDocument { document: args.document };
    let mut sources = Sources::default();
    let end = if args.user_data.is_none() && args.vendor_data.is_none() {
        if !context.terminal.can_ask() {
            let message = "there is no terminal for an editor: give --user-data or --vendor-data";
            return Err(Failure::Usage(message.to_owned()));
        }
        edit::by_hand(context, &mut target).await
    } else {
        let mut document =
            |field, path: &Option<PathBuf>| path.as_ref().map(|path| sources.read(field, path).map(filled)).transpose();
        let user_data = document("user_data", &args.user_data)?;
        let vendor_data = document("vendor_data", &args.vendor_data)?;
        let make = |documents: &mut CloudDefaults| {
            if let Some(user_data) = &user_data {
                documents.user_data.clone_from(user_data);
            }
            if let Some(vendor_data) = &vendor_data {
                documents.vendor_data.clone_from(vendor_data);
            }
        };
        let end = edit::at_once(context, &mut target, make, false).await;
        end.map_err(|failure| piped(&mut target, args, [user_data, vendor_data], sources.name_files(failure)))
    };
    let Some(saved) = end? else {
        context.hint("the cloud-config of the cluster is unchanged");
        return Ok(());
    };
    sources.warn(&context.progress, &saved.warnings);
    let generation = format!("generation {}", saved.generation);
    context.progress.done("the cloud-config of the cluster is saved", &generation);
    context.hint(
        "new VMs apply all of it; others what cloud-init reads on every boot, or all after waifuctl edit NAME --rerun",
    );
    if context.out.has_format() { context.out.whole(&saved, |_| String::new()) } else { Ok(()) }
}

/// Saves a document that came from stdin, because there is no other copy of it.
fn piped(
    target: &mut ClusterDocument,
    args: &Edit,
    texts: [Option<Option<UserDataIn>>; 2],
    failure: Failure,
) -> Failure {
    let paths = [(Document::UserData, &args.user_data), (Document::VendorData, &args.vendor_data)];
    for ((document, path), text) in paths.into_iter().zip(texts) {
        if let (Some(path), Some(Some(text))) = (path, text)
            && is_stdin(path)
        {
            target.document = document;
            return edit::keep(target, &text, failure);
        }
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn page_shows_present_and_missing_documents() {
        let text = |bytes: &[u8]| Some(UserDataIn::new(bytes.to_vec()).unwrap());
        let documents = CloudDefaults { user_data: text(b"#cloud-config\n\tpackages: [vim]\n"), vendor_data: None };
        expect![[r#"
            user-data:
            #cloud-config
             packages: [vim]

            vendor-data:
            (none)
        "#]]
        .assert_eq(&page(&documents));
        let compressed = CloudDefaults { user_data: None, vendor_data: text(&[0x1f, 0x8b, 0xff]) };
        assert!(page(&compressed).ends_with("(3 bytes of binary data)\n"));
    }
}
