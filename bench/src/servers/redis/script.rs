//! Runs Lua scripts with only the permissions that locks need. `redis::Script` would also need `SCRIPT LOAD`.

use std::sync::Arc;

use redis::{FromRedisValue, RedisResult, ToRedisArgs, aio::MultiplexedConnection, cmd};

#[derive(Clone)]
pub(super) struct Script {
    code: Arc<str>,
    hash: String,
}

impl Script {
    pub(super) fn new(code: &str) -> Self {
        Self { code: code.into(), hash: redis::Script::new(code).get_hash().into() }
    }

    /// Calls the script by its hash, and sends its code if the server does not know it yet.
    pub(super) async fn call<T: FromRedisValue + Send>(
        &self,
        connection: &mut MultiplexedConnection,
        keys: &[String],
        arguments: impl ToRedisArgs + Send + Sync,
    ) -> RedisResult<T> {
        let command = |name, script: &str| {
            let mut command = cmd(name);
            command.arg(script).arg(keys.len()).arg(keys).arg(&arguments);
            command
        };
        match command("EVALSHA", &self.hash).query_async(connection).await {
            Err(error) if error.code() == Some("NOSCRIPT") => {
                command("EVAL", &self.code).query_async(connection).await
            }
            answer => answer,
        }
    }
}
