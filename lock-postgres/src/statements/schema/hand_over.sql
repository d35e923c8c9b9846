-- Gives a free lock to the first claim in its queue, and returns that claim, or NULLs if nobody waits.
--
-- The caller must have locked the row in `locks`, as every transaction does before it changes a lock or its queue.
CREATE OR REPLACE FUNCTION polylock.hand_over(
    lock polylock.locks,
    OUT owner uuid,
    OUT token bigint,
    OUT ticket bigint,
    OUT deadline timestamptz,
    OUT listener text
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    first polylock.queue;
BEGIN
    -- Find the first unexpired waiter. Start after the ticket `served`, because earlier claims have left the queue, but
    -- their dead index entries would slow down the search until the next vacuum.
    SELECT * INTO first FROM polylock.queue
    WHERE name = lock.name AND NOT released AND ticket > lock.served AND deadline > clock_timestamp()
    ORDER BY ticket LIMIT 1;

    IF NOT FOUND THEN
        DELETE FROM polylock.queue WHERE name = lock.name AND deadline <= clock_timestamp();
        UPDATE polylock.locks SET
            owner = NULL,
            label = '',
            deadline = 'epoch',
            queued = EXISTS (SELECT FROM polylock.queue WHERE name = lock.name)
        WHERE name = lock.name;
        RETURN;
    END IF;

    -- Remove the new holder from the queue, together with the expired claims ahead of it.
    DELETE FROM polylock.queue
    WHERE name = lock.name AND NOT released AND ticket > lock.served AND ticket <= first.ticket;

    UPDATE polylock.locks SET
        owner = first.owner,
        label = first.label,
        token = polylock.next_token(token),
        since = clock_timestamp(),
        deadline = first.deadline,
        evicted = false,
        served = first.ticket,
        used = current_date
    WHERE name = lock.name
    RETURNING owner, token, served, deadline, first.listener
    INTO hand_over.owner, hand_over.token, hand_over.ticket, hand_over.deadline, hand_over.listener;
END
$$;
