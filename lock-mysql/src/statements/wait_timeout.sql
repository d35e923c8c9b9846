-- Keeps `wait.sql` from blocking if it has found a hand-over that the client does not know yet. MySQL Router forwards the
-- results of a request only when its last statement has ended, unless it passes TLS through.
SELECT IF(COUNT(*) = 0, ?, 0) INTO @timeout FROM (?) AS hand_overs WHERE owner NOT IN (X''?)
