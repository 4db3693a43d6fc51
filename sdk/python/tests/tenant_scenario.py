"""The commands of the scenarios in sdk/scenarios/tenant."""

import inspect

import flotilla


async def done(result):
    """Return the result of a call, awaiting it first if it came from the asyncio client."""
    return await result if inspect.isawaitable(result) else result


async def listed(iterator):
    return [item async for item in iterator] if hasattr(iterator, "__aiter__") else list(iterator)


class TenantCommands:
    """A base class for the scenario runner, which provides `client`, and the dictionary `kept`."""

    # Push targets

    def secret(self, secret):
        seen = self.kept.setdefault("secrets", set())
        if not secret or secret in seen:
            return "same secret"
        seen.add(secret)
        return "new secret"

    async def do_settarget(self, queue, url, version=None):
        secret = self.client.push_targets.set(queue, url, if_version=version and int(version))
        return self.secret(await done(secret))

    async def do_rotatesecret(self, queue):
        return self.secret(await done(self.client.push_targets.rotate_secret(queue)))

    async def do_target(self, queue):
        target = await done(self.client.push_targets.get(queue))
        return f"{target.url} {target.state}" if target else "nothing"

    async def do_targets(self, prefix=""):
        targets = await listed(self.client.push_targets.scan(prefix))
        return [f"{target.queue} {target.state}" for target in targets]

    async def do_pausetarget(self, queue):
        await done(self.client.push_targets.pause(queue))

    async def do_resumetarget(self, queue):
        await done(self.client.push_targets.resume(queue))

    async def do_deletetarget(self, queue):
        return "done" if await done(self.client.push_targets.delete(queue)) else "nothing"

    # Triggers

    async def do_settrigger(self, name, prefix, queue, *kinds):
        await done(self.client.triggers.set(name, prefix, queue, kinds=kinds))

    async def do_trigger(self, name):
        trigger = await done(self.client.triggers.get(name))
        return " ".join([trigger.prefix, trigger.queue, *trigger.kinds]) if trigger else "nothing"

    async def do_triggers(self, prefix=""):
        return [f"{trigger.name} {trigger.state}" for trigger in await listed(self.client.triggers.scan(prefix))]

    async def do_pausetrigger(self, name):
        await done(self.client.triggers.pause(name))

    async def do_resumetrigger(self, name):
        await done(self.client.triggers.resume(name))

    async def do_acceptgap(self, name):
        await done(self.client.triggers.accept_gap(name))

    async def do_deletetrigger(self, name):
        return "done" if await done(self.client.triggers.delete(name)) else "nothing"

    async def do_parsechange(self, body):
        change = flotilla.KeyChange.parse(body)
        key, value = change.key.encode(errors="surrogateescape"), change.value or b""
        return f"{change.kind} {key.hex()}:{value.hex()} {change.revision} {change.last_revision or 0}"

    # Account settings

    async def do_createnamespace(self, name):
        await done(self.client.create_namespace(name))

    async def do_deletenamespace(self, name):
        await done(self.client.tenant.delete_namespace(name))

    async def do_protectnamespace(self, name, state):
        await done(self.client.tenant.set_namespace_protection(name, state == "on"))

    async def do_namespaces(self, prefix):
        namespaces = await listed(self.client.tenant.namespaces())
        return [ns.name + " protected" * ns.deletion_protection for ns in namespaces if ns.name.startswith(prefix)]

    async def do_protecttenant(self, state):
        await done(self.client.tenant.set_protection(state == "on"))

    async def do_protection(self):
        return "on" if await done(self.client.tenant.protection()) else "off"

    async def do_allow(self, *ranges):
        await done(self.client.tenant.set_allow_list(ranges))

    async def do_allowlist(self):
        return (await done(self.client.tenant.allow_list())).ranges

    async def do_createkey(self, name):
        self.kept[name] = await done(self.client.tenant.create_api_key(name))

    async def do_rotatekey(self, name):
        self.kept[name] = await done(self.client.tenant.rotate_api_key(self.kept[name].id, overlap=3600))

    async def do_revokekey(self, name):
        await done(self.client.tenant.revoke_api_key(self.kept[name].id))

    async def do_keys(self, name):
        keys = await done(self.client.tenant.api_keys())
        return sorted("replaced" if key.replaced_by else "active" for key in keys if key.description == name)

    async def do_audit(self, subject):
        return [entry.action for entry in await listed(self.client.tenant.audit_log(subject=subject))]
