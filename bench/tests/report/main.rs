//! Tests the content of the reports, for ordinary and unusual results.

mod charts;
mod fleet;
mod hostile;
mod manual;
mod new_names;
mod page;
#[path = "../sample/mod.rs"]
mod sample;
mod suite;
mod summary;
mod tables;

use lock_bench::results::{Figures, Kind, Measurement, Outcome, Results, Workload};
use pulldown_cmark::{Options, Parser};
use roxmltree::{Document, Node, ParsingOptions};

use sample::contender;

fn measured(server: usize, workload: Workload, kind: Kind, figures: Figures) -> Measurement {
    let name = if kind == Kind::Ours { "polylock" } else { "cheapest" };
    Measurement { server, workload, contender: contender(kind, name), outcome: Outcome::Measured(figures) }
}

/// Parses the page as XML. That is stricter than HTML requires, and leaves no doubt about the page's structure.
fn parsed(page: &str) -> Document<'_> {
    let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
    Document::parse_with_options(page, options).unwrap_or_else(|error| panic!("{error}"))
}

fn events(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH)
}

fn elements<'a, 'page>(
    document: &'a Document<'page>,
    name: &'static str,
) -> impl Iterator<Item = Node<'a, 'page>> {
    document.descendants().filter(move |node| node.is_element() && node.tag_name().name() == name)
}

fn text_of(document: &Document<'_>) -> String {
    document.descendants().filter(Node::is_text).filter_map(|node| node.text()).collect::<Vec<_>>().join("\n")
}

fn heading_depth(node: &Node<'_, '_>) -> Option<usize> {
    ["h1", "h2", "h3"].iter().position(|name| node.has_tag_name(*name)).map(|at| at + 1)
}

/// Replaces each run of white space with a single space.
fn joined(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the sample with hostile text in every text field.
fn hostile() -> Results {
    let mut results = sample::results();
    let texts = [&mut results.made, &mut results.machine.cpu, &mut results.machine.system];
    texts.into_iter().for_each(|text| sample::HOSTILE.clone_into(text));
    results.commit = Some(sample::HOSTILE.to_owned());
    for server in &mut results.servers {
        let texts = [
            &mut server.backend,
            &mut server.url,
            &mut server.version,
            &mut server.durability,
            &mut server.topology,
        ];
        texts.into_iter().for_each(|text| sample::HOSTILE.clone_into(text));
    }
    for measurement in &mut results.measurements {
        let peer = &mut measurement.contender;
        if peer.kind == Kind::Peer {
            let texts = [&mut peer.name, &mut peer.language, &mut peer.version];
            texts.into_iter().for_each(|text| sample::HOSTILE.clone_into(text));
        }
    }
    results
}
