//! Tests the HTML report: the resources that it loads, its accessibility and its layout.

use lock_bench::{
    report::{html, markdown, table},
    results::Workload,
};
use roxmltree::{Document, Node};

use crate::{elements, heading_depth, hostile, parsed, sample};

#[test]
fn the_page_loads_nothing_and_runs_nothing() {
    for results in [sample::results(), hostile()] {
        let page = html(&results);
        let document = parsed(&page);
        for node in document.descendants().filter(Node::is_element) {
            let name = node.tag_name().name();
            assert!(!["script", "link", "img", "iframe", "object", "image", "use"].contains(&name), "{name}");
            for attribute in node.attributes() {
                let (key, value) = (attribute.name(), attribute.value());
                assert!(
                    !key.starts_with("on") && !["src", "srcset", "style"].contains(&key),
                    "{key}={value}"
                );
                assert!(key != "href" || value.starts_with('#'), "{key}={value}");
            }
        }
        let style = elements(&document, "style").next().and_then(|style| style.text()).unwrap();
        assert!(!style.contains("url(") && !style.contains("@import") && !style.contains("//"), "{style}");
    }
}

#[test]
fn the_page_can_be_read_by_everyone() {
    let mut waiting = sample::results();
    waiting.measurements.retain(|it| it.workload == Workload::Waiting);
    let samples = [
        ("sample", sample::results()),
        ("one", sample::one_backend()),
        ("waiting", waiting),
        ("hostile", hostile()),
    ];
    for (name, results) in samples {
        let page = html(&results);
        // Save the reports so that a developer can inspect them.
        let place = |ending| format!("{}/report-{name}.{ending}", env!("CARGO_TARGET_TMPDIR"));
        std::fs::write(place("html"), &page).unwrap();
        std::fs::write(place("md"), markdown(&results)).unwrap();
        std::fs::write(place("txt"), table(&results)).unwrap();
        readable(&parsed(&page));
    }
}

fn readable(document: &Document<'_>) {
    assert_eq!(document.root_element().attribute("lang"), Some("en"));
    assert!(elements(document, "meta").any(|meta| meta.attribute("name") == Some("viewport")));

    let mut depth = 0;
    for (heading, next) in document.descendants().filter_map(|node| Some((node, heading_depth(&node)?))) {
        assert!(next <= depth + 1, "{:?} after a heading of depth {depth}", heading.text());
        depth = next;
    }

    for drawing in elements(document, "svg") {
        assert_eq!(drawing.attribute("viewBox"), None, "text must not shrink on a narrow screen");
        if drawing.attribute("aria-hidden").is_none() {
            assert_eq!(drawing.attribute("role"), Some("img"));
            assert!(drawing.attribute("aria-label").is_some_and(|label| !label.is_empty()));
        }
    }

    let ids: Vec<_> = document.descendants().filter_map(|node| node.attribute("id")).collect();
    for link in elements(document, "a").filter_map(|link| link.attribute("href")) {
        assert_eq!(ids.iter().filter(|id| **id == &link[1..]).count(), 1, "{link}");
    }
    for table in elements(document, "table") {
        let columns = table.descendants().filter(|node| node.has_tag_name("th")).count();
        assert_eq!(table.has_attribute("class"), columns > 2, "a wide table is stacked on a narrow screen");
    }
}

#[test]
fn every_chart_has_a_table_in_its_section() {
    let page = html(&sample::results());
    let document = parsed(&page);
    let mut plotted = 0;
    for section in elements(&document, "section") {
        let has = |name: &'static str| section.descendants().any(|node| node.has_tag_name(name));
        if has("figure") {
            plotted += 1;
            assert!(has("table"));
        }
    }
    assert_eq!(plotted, 9, "the summary and eight workloads");
}

#[test]
fn charts_leave_their_colours_to_the_style_sheet_which_has_some_for_a_dark_screen() {
    let page = html(&sample::results());
    let document = parsed(&page);
    for node in elements(&document, "svg").flat_map(|svg| svg.descendants()) {
        assert_eq!((node.attribute("fill"), node.attribute("stroke")), (None, None));
    }
    let style = elements(&document, "style").next().and_then(|style| style.text()).unwrap();
    let (light, dark) = style.split_once("prefers-color-scheme: dark").unwrap();
    for color in ["--paper:", "--text:", "--polylock:", "--raw:", "--cheapest:", "--peer:"] {
        assert!(light.contains(color) && dark.contains(color), "{color}");
    }
}

#[test]
fn the_navigation_and_a_link_to_the_warnings_come_before_the_charts() {
    let page = html(&sample::results());
    let places = ["<nav>", "class=\"conclusion\"", "Read the 4 warnings", "<figure>", "id=\"warnings\""]
        .map(|part| page.find(part).unwrap_or_else(|| panic!("{part}")));
    assert!(places.is_sorted(), "{places:?}");
    assert!(!html(&sample::one_backend()).contains("Read the"));
}
