use std::io::ErrorKind;

use super::*;

fn of_files(files: &[(&str, &str)]) -> Result<Vec<Cycle>> {
    let read = |path: &Path| {
        let file = files.iter().find(|(name, _)| Path::new("src").join(name) == path);
        Ok(file.ok_or(ErrorKind::NotFound)?.1.to_owned())
    };
    Ok(graph::cycles(Path::new("src"), &rust::imports(Path::new("src/lib.rs"), &read)?))
}

fn names(source: &str) -> Vec<String> {
    of_files(&[("lib.rs", source)]).unwrap().into_iter().map(|cycle| cycle.name).collect()
}

/// Returns the cycles of a crate in which `a` imports `b`, and `b` contains `code`.
fn with_code(code: &str) -> Vec<Cycle> {
    let root =
        "mod a; mod b; pub use a::{A as Renamed, a}; mod all { pub use crate::a::*; pub use super::*; }";
    let a = "use crate::b::B; pub struct A; pub fn a() {} pub use std::fs::File;";
    of_files(&[("lib.rs", root), ("a.rs", a), ("b/mod.rs", &format!("pub struct B; {code}"))]).unwrap()
}

#[test]
fn every_way_to_name_an_item_is_an_import() {
    for code in [
        "use super::a::A;",
        "use crate::{a::{A as _}};",
        "use crate::Renamed;",
        "use crate::all::A;",
        "use crate::a::*; fn f(_: A) {}",
        "use crate::a::{self}; fn f() { a::A::new() }",
        "pub use crate::a::A; impl A {}",
        "fn f() { use crate::{a::A}; }",
        "fn f() { println!(\"{}\", crate::a()) }",
        "fn f() { B { ..crate::a::a() } }",
        "#[cfg(not(test))] use crate::a::A;",
        "#[cfg(any(test, unix))] use crate::a::A;",
        "mod child { use super::super::a::A; }",
    ] {
        assert_eq!(with_code(code).len(), 1, "{code}");
    }
}

#[test]
fn tests_links_and_re_exports_are_not_imports() {
    for code in [
        "#[cfg(test)] mod tests;",
        "#[cfg(all(unix, test))] mod tests { use crate::a::A; }",
        "impl B { #[cfg(test)] fn f(_: crate::a::A) {} }",
        "/// See [`crate::a::A`].\nfn f() {}",
        "pub use crate::a::a; fn f(b: B) { b.a() }",
        "use crate::a::File;",
        "use other::a::A; use crate::all::*;",
    ] {
        assert_eq!(with_code(code).len(), 0, "{code}");
    }
}

#[test]
fn a_module_and_its_children_may_use_each_other() {
    assert!(names("mod a { struct A(b::B); mod b { pub struct B(super::A); } }").is_empty());
}

#[test]
fn a_longer_cycle_names_only_its_own_modules() {
    let source = "mod x {
        mod above { use super::a::A; }
        mod a { pub struct A(super::b::B); }
        mod b { pub struct B(super::c::C); }
        mod c { pub struct C(super::a::A, super::below::D); }
        mod below { pub struct D; }
    }";
    assert_eq!(names(source), ["src/x: a, b, c"]);
}

#[test]
fn the_files_of_every_platform_are_read() {
    let root = r#"mod a { pub struct A(crate::system::S); }
        #[cfg_attr(unix, path = "unix.rs")] #[cfg_attr(windows, path = "windows/mod.rs")] mod system;"#;
    let files = [
        ("lib.rs", root),
        ("unix.rs", "pub struct S;"),
        ("windows/mod.rs", "mod part;"),
        ("windows/part.rs", "use crate::a::A;"),
    ];
    assert_eq!(of_files(&files).unwrap()[0].name, "src: a, system");
    let missing = of_files(&files[..3]).err().unwrap().to_string();
    assert!(missing.starts_with("src/windows/part.rs: "), "{missing}");
}

#[test]
fn the_error_shows_the_imports_that_close_the_cycle() {
    let error = judge(&with_code("use crate::Renamed;")).unwrap_err().to_string();
    let expected = "import cycle in src: a, b\n    a -> b: a.rs uses B\n    b -> a: b/mod.rs uses A\n";
    assert!(error.starts_with(expected), "{error}");
}

#[test]
fn python_modules_are_checked_too() {
    let modules = [
        ("a", "from . import (\n    d,  # why\n    b as other,\n)\n"),
        ("b", "from .c import C, D\n"),
        ("c", "if TYPE_CHECKING:\n    from .a import A\n"),
        ("d", "from a import A\n# from .a import A\n"),
    ];
    let imports: Vec<_> =
        modules.iter().flat_map(|(name, source)| python::imports(name, Path::new(name), source)).collect();
    assert_eq!(graph::cycles(Path::new("package"), &imports)[0].name, "package: a, b, c");
}
