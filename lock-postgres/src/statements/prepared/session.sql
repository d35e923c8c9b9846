-- Configures a session for prepared statements. The procedures apply the first two settings in each transaction.
SET lock_timeout = '1s';
SET default_transaction_isolation = 'read committed';
-- Reuse one generic plan, because planning each batch would cancel the gain of preparing it. That plan must use the
-- index, because the table may grow after the plan was made.
SET plan_cache_mode = force_generic_plan;
SET enable_seqscan = off;
-- Turn off JIT compilation, which `enable_seqscan = off` would trigger by inflating the estimated cost of an
-- unavoidable table scan.
SET jit = off
