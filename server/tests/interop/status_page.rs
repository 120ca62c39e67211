//! Opens the status page of a running server in a real browser.

use corral_testkit::browser::Browser;
use corral_testkit::http::get;
use corral_testkit::{Server, create, eventually, temp_dir};

#[test]
fn the_page_fits_every_screen_and_follows_the_server() {
    let mut browser = Browser::start();
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &[]);
    let url = format!("http://{admin}/");
    let mut client = server.client();
    eventually("there is a sample for the chart", || get(admin, "/").1.contains("id=\"hour\"").then_some(()));
    let mut papers = Vec::new();
    for (width, scheme) in [(390, "light"), (390, "dark"), (1280, "light"), (1280, "dark")] {
        // The page shows the writes since it was last read.
        create(&mut client, &format!("/{width}-{scheme}"), b"").unwrap();
        browser.open(&url, width, scheme);
        let text = format!("{width} px, {scheme}");
        let needed = browser.evaluate("document.documentElement.scrollWidth").as_u64().unwrap();
        assert!(needed <= u64::from(width), "the page needs {needed} px at {text}");
        // The table of slow writes once had to be scrolled to see the zxid.
        let end = "Math.max(...[...document.querySelectorAll('main *')].map(it => it.getBoundingClientRect().right))";
        let end = browser.evaluate(end).as_f64().unwrap();
        assert!(end <= f64::from(width), "something ends at {end} px at {text}");
        assert_eq!(
            browser.evaluate("document.querySelectorAll('[aria-labelledby=stages] tbody tr').length"),
            7,
            "one row for each stage"
        );
        assert_eq!(browser.evaluate("document.querySelectorAll('[aria-labelledby=hour] svg').length"), 5);
        papers.push(browser.evaluate("getComputedStyle(document.body).backgroundColor"));
        let console_events = ["Runtime.consoleAPICalled", "Runtime.exceptionThrown", "Log.entryAdded"];
        let console_events: Vec<_> =
            browser.events.iter().filter(|(method, _)| console_events.contains(&method.as_str())).collect();
        assert!(console_events.is_empty(), "{text}: {console_events:?}");
        let requests = browser.events.iter().filter(|(method, _)| method == "Network.requestWillBeSent");
        assert!(requests.into_iter().all(|(_, request)| request["request"]["url"] == *url), "it loads only itself");
    }
    assert!(papers[0] == papers[2], "{papers:?}");
    assert!(papers[1] == papers[3], "{papers:?}");
    assert!(papers[0] != papers[1], "{papers:?}");
    create(&mut client, "/last", b"").unwrap();
    let nodes = "document.querySelector('.figures div:last-child dd').textContent";
    // The root counts twice, as with Apache, and there are three nodes below /zookeeper.
    eventually("the page shows the new node", || (browser.evaluate(nodes) == "10").then_some(()));
    assert_eq!(browser.evaluate("document.querySelector('[role=status]').hidden"), true);
    server.kill();
    eventually("the page says that the server is gone", || {
        (browser.evaluate("document.querySelector('[role=status]').hidden") == false).then_some(())
    });
}
