-- Configures a session for prepared statements. The procedures apply the first two settings in each transaction.
SET lock_timeout = '1s';
SET default_transaction_isolation = 'read committed';
-- Planning each batch separately would cancel the gain of preparing it. The generic plan must use the index, because
-- the table may grow after the plan was made.
SET plan_cache_mode = force_generic_plan;
SET enable_seqscan = off;
-- `enable_seqscan = off` inflates the estimated cost of an unavoidable table scan, which would trigger JIT compilation.
SET jit = off
