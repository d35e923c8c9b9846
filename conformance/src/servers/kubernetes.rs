use std::{
    env, fs, io,
    net::{SocketAddr, TcpStream},
    os::unix::process::parent_id,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{Mutex, PoisonError},
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Certificates, Etcd, ServerProcess, free_address, on_free_ports, output_of, template, version_of,
};
use crate::{Need, Server, ServerAction, process::guarded};

/// A new namespace on a kube-apiserver, which runs with its etcd on free ports of this machine.
///
/// [`Server::command`] takes a method, a path and optionally a body in JSON or YAML, and sends them as an administrator.
#[derive(Debug)]
pub struct Kubernetes {
    endpoint: Endpoint,
    namespace: String,
    /// The server's processes, or `None` if the server is shared with other tests.
    cluster: Option<Cluster>,
}

/// Where a server listens, and the folder with its certificates.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Endpoint {
    address: SocketAddr,
    folder: PathBuf,
}

#[derive(Debug)]
struct Cluster {
    endpoint: Endpoint,
    process: ServerProcess,
    etcd: Etcd,
    _certificates: Certificates,
}

impl Kubernetes {
    /// The faults and features that a server from [`start`](Self::start) supports.
    pub const OFFERS: &'static [Need] =
        &[Need::Wire, Need::ServerProcess, Need::DeleteRecord, Need::ReadsFirst];

    /// The faults and features that a server from [`shared`](Self::shared) supports.
    pub const SHARED_OFFERS: &'static [Need] = &[Need::Wire, Need::DeleteRecord, Need::ReadsFirst];

    /// The token of the user `admin`, who may do everything.
    pub const ADMIN_TOKEN: &'static str = "admin-token";

    /// The token of the user `app`, who has no permissions until a test binds a role.
    pub const APP_TOKEN: &'static str = "app-token";

    /// Starts a server that nobody else uses. This takes several seconds.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start() -> io::Result<Self> {
        let cluster = Cluster::start()?;
        Self::in_new_namespace(cluster.endpoint.clone(), Some(cluster))
    }

    /// Creates a namespace on the server that this process shares with its children. The first call starts that
    /// server, and it runs until the process ends.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn shared() -> io::Result<Self> {
        static SHARED: Mutex<Option<(Endpoint, Option<Cluster>)>> = Mutex::new(None);

        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let endpoint = match &*shared {
            Some((endpoint, _)) => endpoint.clone(),
            None => shared.insert(inherit_or_start()?).0.clone(),
        };
        drop(shared);
        Self::in_new_namespace(endpoint, None)
    }

    /// Returns the path of a program of Kubernetes, such as `kube-scheduler`.
    ///
    /// It is beside the program that `POLYLOCK_KUBE_APISERVER` names, or in `target/servers/kubernetes/bin`, or else
    /// on the `PATH`.
    #[must_use]
    pub fn program(name: &str) -> PathBuf {
        if let Some(named) = env::var_os("POLYLOCK_KUBE_APISERVER") {
            return Path::new(&named).with_file_name(name);
        }
        let test = env::current_exe().unwrap_or_default();
        let mut installed = test.ancestors().map(|folder| folder.join("servers/kubernetes/bin").join(name));
        installed.find(|program| program.is_file()).unwrap_or_else(|| name.into())
    }

    /// Returns the name of the namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Returns the path of the namespace's Leases in the API.
    #[must_use]
    pub fn leases(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }

    /// Returns the path of a file of [`Certificates::with_authority`]. The server accepts `client.pem` as the user
    /// `client`.
    #[must_use]
    pub fn certificate(&self, file: &str) -> PathBuf {
        self.endpoint.folder.join(file)
    }

    /// Writes a kubeconfig for this namespace and token, and returns its path. If `link` is given, the kubeconfig uses
    /// that address instead of the server's.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn kubeconfig(&self, token: &str, link: Option<SocketAddr>) -> io::Result<PathBuf> {
        let cluster = json!({
            "server": format!("https://{}", link.unwrap_or(self.endpoint.address)),
            "certificate-authority": self.certificate("ca.pem"),
            "tls-server-name": "localhost",
        });
        let context = json!({ "cluster": "test", "user": "test", "namespace": self.namespace });
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{ "name": "test", "cluster": cluster }],
            "users": [{ "name": "test", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": context }],
        });
        let path = self.endpoint.folder.join(format!("kubeconfig-{}", random_name()));
        fs::write(&path, format!("{kubeconfig:#}")).map(|()| path)
    }

    fn in_new_namespace(endpoint: Endpoint, cluster: Option<Cluster>) -> io::Result<Self> {
        let server = Self { endpoint, namespace: format!("test-{}", random_name()), cluster };
        server.create_namespace().map(|()| server)
    }

    fn create_namespace(&self) -> io::Result<()> {
        let namespace = json!({ "metadata": { "name": self.namespace } }).to_string();
        self.command(&["POST", "/api/v1/namespaces", &namespace]).map(drop)
    }
}

impl Server for Kubernetes {
    fn url(&self, link: Option<SocketAddr>) -> String {
        // Panic rather than omit the kubeconfig, because a client would then look for this machine's default cluster.
        let kubeconfig = self.kubeconfig(Self::ADMIN_TOKEN, link).expect("a kubeconfig can be written");
        format!("kubernetes:{}?kubeconfig={}", self.namespace, kubeconfig.display())
    }

    fn wire(&self) -> Option<SocketAddr> {
        Some(self.endpoint.address)
    }

    fn act(&self, action: ServerAction<'_>) -> io::Result<()> {
        match (action, &self.cluster) {
            (ServerAction::DeleteRecord(lease), _) => {
                self.command(&["DELETE", &format!("{}/{lease}", self.leases())]).map(drop)
            }
            (_, None) => Err(io::Error::new(io::ErrorKind::Unsupported, "this server is shared")),
            (ServerAction::Start, Some(cluster)) => {
                // Test readiness by listing Leases, because `/readyz` may keep failing while waiting clients flood the
                // restarted server.
                cluster.etcd.act(action).and_then(|()| cluster.run(&format!("{}?limit=1", self.leases())))
            }
            (ServerAction::StartEmpty, Some(cluster)) => {
                cluster.etcd.act(action)?;
                cluster.run(READY)?;
                self.create_namespace()
            }
            (_, Some(cluster)) => cluster.process.act(action).and_then(|()| cluster.etcd.act(action)),
        }
    }

    fn command(&self, words: &[&str]) -> io::Result<String> {
        match *words {
            [method, path] => self.endpoint.request(method, path, None),
            [method, path, body] => self.endpoint.request(method, path, Some(body)),
            _ => Err(io::Error::other("a command is a method, a path and optionally a body")),
        }
    }

    fn version(&self) -> Option<String> {
        version_of(Self::program("kube-apiserver").to_str()?)
    }
}

/// The health endpoint that succeeds once the server has started all its components.
const READY: &str = "/readyz";

impl Cluster {
    fn start() -> io::Result<Self> {
        on_free_ports(|| {
            let certificates = Certificates::with_authority()?;
            let (admin, app) = (Kubernetes::ADMIN_TOKEN, Kubernetes::APP_TOKEN);
            fs::write(
                certificates.file("tokens.csv"),
                format!("{admin},admin,1,system:masters\n{app},app,2\n"),
            )?;
            let cluster = Self {
                endpoint: Endpoint { address: free_address()?, folder: certificates.folder().into() },
                process: ServerProcess::new("kube-apiserver")?,
                etcd: Etcd::start()?,
                _certificates: certificates,
            };
            cluster.run(READY).map(|()| cluster)
        })
    }

    /// Starts the API server, and waits until it answers a request for this path.
    fn run(&self, path: &str) -> io::Result<()> {
        let mut command = guarded(Kubernetes::program("kube-apiserver"));
        command.current_dir(&self.endpoint.folder).args([
            &format!("--etcd-servers=http://{}", self.etcd.address()),
            &format!("--secure-port={}", self.endpoint.address.port()),
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--tls-cert-file=server.pem",
            "--tls-private-key-file=server.key",
            "--client-ca-file=ca.pem",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://127.0.0.1",
            "--service-account-key-file=server.pem",
            "--service-account-signing-key-file=server.key",
        ]);
        self.process.start(command, || {
            // Poll slowly, because each check starts `curl`, which competes with the server for the CPU.
            thread::sleep(Duration::from_millis(200));
            TcpStream::connect(self.endpoint.address).is_ok()
                && self.endpoint.request("GET", path, None).is_ok()
        })
    }
}

impl Endpoint {
    fn request(&self, method: &str, path: &str, body: Option<&str>) -> io::Result<String> {
        let format = if method == "PATCH" { "merge-patch+json" } else { "yaml" };
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--noproxy", "*", "--max-time", "60"]);
        curl.args([
            "--request",
            method,
            "--write-out",
            "%{http_code}",
            "--oauth2-bearer",
            Kubernetes::ADMIN_TOKEN,
        ]);
        curl.args(["--header", &format!("Content-Type: application/{format}")]);
        curl.arg("--cacert").arg(self.folder.join("ca.pem"));
        curl.args(body.into_iter().flat_map(|body| ["--data-raw", body]));
        let mut answer = output_of(curl.arg(format!("https://{}{path}", self.address)))?;
        let code = answer.split_off(answer.len().saturating_sub(3));
        if code.starts_with('2') { Ok(answer) } else { Err(io::Error::other(format!("{code}: {answer}"))) }
    }
}

/// Returns the parent process's server if there is one. Otherwise, starts a server and announces it to this process's
/// children.
fn inherit_or_start() -> io::Result<(Endpoint, Option<Cluster>)> {
    if let Ok(announced) = template(&announcement(parent_id()), |_| Err(io::ErrorKind::NotFound.into())) {
        return Ok((serde_json::from_slice(&fs::read(announced.join("endpoint"))?)?, None));
    }
    let mut started = None;
    template(&announcement(process::id()), |folder| {
        let cluster = started.insert(Cluster::start()?);
        fs::create_dir(folder)?;
        fs::write(folder.join("endpoint"), serde_json::to_vec(&cluster.endpoint)?)
    })?;
    let cluster = started.ok_or_else(|| io::Error::other("this process has announced a server already"))?;
    Ok((cluster.endpoint.clone(), Some(cluster)))
}

/// Returns the name under which a process announces its server. The name includes the process's start time, because
/// process IDs are reused.
fn announcement(process: u32) -> String {
    let status = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let started = status.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(19));
    format!("kubernetes-{process}-{}", started.unwrap_or_default())
}

fn random_name() -> String {
    format!("{:016x}", fastrand::u64(..))
}
