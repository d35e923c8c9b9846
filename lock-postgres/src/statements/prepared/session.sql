-- What the procedures set for each transaction.
SET lock_timeout = '1s';
SET default_transaction_isolation = 'read committed';
-- With a plan for each list of names, a batch would gain nothing. The one plan must also suit a table that grows.
SET plan_cache_mode = force_generic_plan;
SET enable_seqscan = off;
-- A statement that has to read a whole table would now seem costly enough to compile.
SET jit = off
