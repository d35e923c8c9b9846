import asyncio

import polylock


def test_everybody_sees_the_leader(locks: polylock.Locks, name: str) -> None:
    election = locks.election(name)
    changes = election.observe()
    assert election.leader() is next(changes) is None
    with election.campaign("first") as leadership:
        assert election.leader() == next(changes) == polylock.Leader("first", leadership.token)
        leadership.proclaim("moved")
        assert next(changes) == ("moved", leadership.token)
    assert election.leader() is None


def test_the_next_candidate_takes_over(locks: polylock.Locks, name: str) -> None:
    election = locks.election(name)

    async def lead() -> None:
        async with election.campaign("second") as leadership:
            await leadership.proclaim_async("ready")
            await leadership.sleep_async("1h")

    async def main() -> None:
        async with election.campaign("first") as first:
            second = asyncio.create_task(lead())
            assert await election.leader_async() == ("first", first.token)
        async for leader in election.observe_async():
            if leader and leader.address == "ready":
                assert leader.token > first.token
                break
        second.cancel()
        await asyncio.wait([second])
        assert await election.leader_async() is None

    asyncio.run(main())
