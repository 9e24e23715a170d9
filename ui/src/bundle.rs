//! The files that `build.rs` embeds in the binary.

/// The output of the bundler.
#[derive(Clone, Copy)]
pub(crate) struct Bundle {
    /// The page of all screens, or `None` if the binary was built without the UI.
    pub(crate) index_html: Option<&'static str>,
    /// The file name and content of each asset. A name that ends in `.gz` marks gzipped content.
    pub(crate) files: &'static [(&'static str, &'static [u8])],
}

pub(crate) const BUNDLE: Bundle = include!(concat!(env!("OUT_DIR"), "/bundle.rs"));
