//! Checks a proxy's file as `mqproxy -pc FILE` would start with it: alone, or with its broker in local mode.

use super::ports::{Listener, METRICS_KEY};
use super::{BLOCKING, Check, identity};
use broker::config::Severity;
use broker::startup::program;
use proxy::config::{Exporter, File};
use proxy::{Options, Plan, Resources};
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;

/// Stands in for `-n`, so that the other keys are checked. Nothing connects to it.
const SOME_NAME_SERVER: &str = "127.0.0.1:9876";

impl Check {
    pub(super) fn proxy(&mut self, path: &Path) {
        self.proxies += 1;
        if let Err(problem) = self.load_proxy(path) {
            self.report(path, Severity::Stop, problem);
        }
    }

    fn load_proxy(&mut self, path: &Path) -> Result<(), Box<dyn Error>> {
        let file = File::inspect(path)?;
        let (options, plan) = match self.logged(path, || file.local_broker(None, None))? {
            None => self.standalone_proxy(path, &file)?,
            Some(broker_file) => {
                self.local_brokers.push(identity(&broker_file));
                let config = self.broker(&broker_file, file.name_servers().as_deref());
                let config = config.ok_or("proxyMode is local, and its broker cannot start")?;
                let options = self.logged(path, || program::proxy_options(&file, &config))?;
                let plan = program::proxy_plan(&config, &options.limits)?;
                (options, plan)
            }
        };
        if let Some(warning) = plan.warning() {
            self.report(path, Severity::Warning, warning);
        }
        self.listen(path, "grpcServerPort", options.listen);
        if let Some(address) = options.remoting {
            self.listen(path, "remotingListenPort", address);
        }
        Ok(())
    }

    fn standalone_proxy(&mut self, path: &Path, file: &File) -> Result<(Options, Plan), Box<dyn Error>> {
        let read = |argument: Option<&str>| proxy::program::standalone(file, argument.map(str::to_owned));
        let (options, metrics) = match self.logged(path, || read(None)) {
            Err(missing @ proxy::Error::NoNameServer) => {
                self.report(path, Severity::Warning, missing);
                self.logged(path, || read(Some(SOME_NAME_SERVER)))?
            }
            other => other?,
        };
        if let Some(Exporter::Prometheus { listen }) = metrics.map(|metrics| metrics.exporter) {
            self.listen(path, METRICS_KEY, listen);
        }
        let tls = remoting::tls::apply_to_server(&options.tls);
        self.logged(path, || runtime::core::run_here(&BLOCKING, tls))??;
        // A start raises the limit too, and continues if that fails.
        let _raised = runtime::machine::raise_open_files();
        let plan = Plan::new(&options.limits, Resources::of_host())?;
        Ok((options, plan))
    }

    /// Runs a step of the start, and reports what it logs.
    fn logged<T>(&mut self, path: &Path, step: impl FnOnce() -> T) -> T {
        let (result, events) = logging::capture(step);
        for (level, text) in events {
            let severity = match level {
                tracing::Level::INFO => Severity::Notice,
                _ => Severity::Warning,
            };
            self.report(path, severity, text);
        }
        result
    }

    fn listen(&mut self, path: &Path, key: &'static str, address: SocketAddr) {
        if let Err(source) = runtime::machine::check_port(address) {
            let severity = if key == METRICS_KEY {
                Severity::Warning
            } else {
                Severity::Stop
            };
            self.report(path, severity, proxy::Error::Listen { key, address, source });
        }
        self.listeners.push(Listener {
            file: path.to_owned(),
            key,
            address,
            is_proxy: true,
        });
    }
}
