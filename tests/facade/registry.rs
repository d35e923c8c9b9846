//! A backend that is registered for a scheme.

use polylock::{
    ErrorKind,
    backend::{Driver, connecting, driver_for, drivers, memory, register},
};

const OWN: Driver = Driver {
    name: "own",
    schemes: &["own"],
    connect: |_| connecting(async { Ok(memory::Memory::named("registered")) }),
    ..memory::DRIVER
};

#[test]
fn a_registered_scheme_is_opened_and_cannot_be_taken_by_another_driver() {
    assert_eq!(driver_for("own:").unwrap_err().kind(), ErrorKind::InvalidInput);
    register(&OWN).unwrap();
    register(&OWN).unwrap();
    let lock = |url| polylock::blocking::connect(url).unwrap().lock("n").unwrap();
    let _guard = lock("OWN://anywhere?ttl=1h").acquire().unwrap();
    assert!(lock("memory:registered").try_acquire().unwrap_err().is_busy());
    assert_eq!(driver_for("pigeon:").unwrap_err().to_string().matches("own:").count(), 1);
    assert!(drivers().iter().all(|driver| driver.name != "own"));

    let error = register(&Driver { name: "rival", schemes: &["rival", "own"], ..OWN }).unwrap_err();
    assert!(error.to_string().contains("the driver \"own\" already uses it"), "{error}");
    assert!(driver_for("rival:").is_err());
    assert!(register(&Driver { schemes: &["Upper"], ..OWN }).is_err());
    assert!(register(&Driver { schemes: &["colon:"], ..OWN }).is_err());
}
