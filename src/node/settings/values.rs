//! The parsers of the settings' values. Each error says what is expected; clap adds the flag and the value.

mod addresses;
mod amounts;
mod texts;

pub use addresses::*;
pub use amounts::*;
pub use texts::*;

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use kagero_records::machines::PoolSize;

    use super::*;

    #[test]
    fn cpu_and_memory_quantities_are_parsed_or_refused() {
        assert_eq!(cpu_millis("2"), Ok(2_000));
        assert_eq!(cpu_millis("1.25"), Ok(1_250));
        assert_eq!(cpu_millis("500m"), Ok(500));
        assert_eq!(bytes("0"), Ok(0));
        assert_eq!(bytes("256Mi"), Ok(256 << 20));
        assert_eq!(bytes("1G"), Ok(1_000_000_000));
        for bad in [
            "",
            "m",
            "1.",
            "1.2345",
            "-1",
            "1.+5",
            "99999999999999999999",
        ] {
            assert!(cpu_millis(bad).is_err(), "{bad}");
        }
        for bad in ["", "Mi", "1.5Gi", "1Xi", "99999999999999Gi"] {
            assert!(bytes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_ingress_flag_takes_two_addresses_or_off() {
        let parse = |text: &str| {
            let ListenAddresses(lists) = listen_addresses(text).unwrap();
            let to_strings = |list: Vec<SocketAddr>| list.iter().map(ToString::to_string).collect();
            lists.map(|lists| lists.map(to_strings))
        };
        let wildcards = |port: u16| vec![format!("[::]:{port}"), format!("0.0.0.0:{port}")];
        assert_eq!(parse("off"), None);
        assert_eq!(parse("80,443"), Some([wildcards(80), wildcards(443)]));
        let http_on_loopback = Some([vec!["127.0.0.1:80".to_owned()], wildcards(443)]);
        assert_eq!(parse("127.0.0.1:80, 443"), http_on_loopback);
        for invalid in ["", "80", "80,443,8080", "on", "localhost:80,443"] {
            assert!(listen_addresses(invalid).is_err(), "{invalid}");
        }
        assert!(email("me@example.com").is_ok() && email("me").is_err());
    }

    #[test]
    fn pool_sizes_and_prices_are_parsed_or_refused() {
        let size = |min, max| PoolSize { min, max };
        assert_eq!(pool("main=3"), Ok(("main".to_owned(), size(3, 3))));
        assert_eq!(pool("batch=0-20"), Ok(("batch".to_owned(), size(0, 20))));
        for invalid in ["3", "main", "main=", "=3", "main=3-1", "main=-1", "Main=1"] {
            assert!(pool(invalid).is_err(), "{invalid}");
        }
        let expected = Ok(("Standard_B2s".to_owned(), 1.3));
        assert_eq!(price("Standard_B2s=1.3"), expected);
        for invalid in ["1.3", "a=-1", "a=inf", "a=¥5"] {
            assert!(price(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn addresses_need_host_and_port() {
        for good in ["127.0.0.1:0", "[::1]:7443", "n1.example:65535"] {
            assert_eq!(address(good).as_deref(), Ok(good));
        }
        for bad in [
            "7443",
            ":7443",
            "n1",
            "n1:",
            "n1:65536",
            "::1:7443",
            "n1:http",
            "a b:1",
            "[n1]:1",
            "[]:1",
            "http://n1:1",
        ] {
            assert!(address(bad).is_err(), "{bad}");
        }
    }
}
