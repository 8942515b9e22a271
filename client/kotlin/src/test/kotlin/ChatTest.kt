// Tests what the bindings and the Kotlin layer add. The crate chat-app tests the client's behaviour.

package dev.chat

import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineStart.UNDISPATCHED
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.delay
import kotlinx.coroutines.flow.collect
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.map
import kotlinx.coroutines.flow.stateIn
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import java.io.IOException
import java.util.concurrent.ConcurrentLinkedQueue
import kotlin.random.Random
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertContentEquals
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertIs
import kotlin.test.assertTrue

class ChatTest {
    @Test
    fun `a message that was queued offline is sent after a restart`() = scenario {
        val directory = newDirectory()
        val key = open("ann", unreachable, directory).use { it.send(it.direct("ben"), "queued") }
        open("ann", unreachable, directory).use { chat ->
            assertEquals(key, chat.awaitEntry(chat.userId("ben")) { it.unsent != null }.key)
        }
        open("ann", directory = directory).use { ann ->
            open("ben").use { ben -> assertEquals("queued", ben.awaitEntry(ann.me()) { true }.text) }
        }
    }

    @Test
    fun `a timeline follows insertions, updates and removals, and ends with the client`() = scenario {
        open("cat").use { chat ->
            val peer = chat.direct("dan")
            val id = chat.sendAndAwait(peer, "one")
            val states = chat.timeline(peer).use { it.states().stateIn(this) }
            val (initial, texts) = states.value to states.map { it.items.map(Entry::text) }
            chat.send(peer, "two")
            texts.first { it == listOf("one", "two") }
            chat.edit(peer, id, "edited", emptyList())
            texts.first { it == listOf("edited", "two") }
            chat.delete(peer, id, forEveryone = false)
            texts.first { it == listOf("two") }
            assertEquals(listOf("one"), initial.items.map(Entry::text))
        }
    }

    @Test
    fun `the list moves and updates its rows for each collector`() = scenario {
        open("eve", unreachable).use { chat ->
            chat.conversations().use { list ->
                val cold = list.states().map { state -> state.items.map { it.last?.text } }
                val texts = cold.stateIn(this)
                chat.send(chat.direct("a"), "one")
                texts.first { it == listOf("one") }
                chat.send(chat.direct("b"), "two")
                texts.first { it == listOf("two", "one") }
                chat.setFlag(chat.userId("a"), Flag.PINNED, true)
                texts.first { it == listOf("one", "two") }
                chat.send(chat.userId("a"), "three")
                assertEquals(texts.first { it == listOf("three", "two") }, cold.first())
            }
        }
    }

    @Test
    fun `the status follows a suspension`() = scenario {
        open("fay").use { chat ->
            val status = chat.statuses().stateIn(this)
            status.first { it == Status.Online }
            assertEquals(0u, chat.suspend(1000u))
            assertEquals("Suspended", status.first { it == Status.Suspended }.toString())
            chat.resume()
            status.first { it == Status.Online }
        }
    }

    @Test
    fun `a search emits every page`() = scenario {
        open("gil").use { chat ->
            val (peer, texts) = chat.direct("hal") to List(55) { "needle $it" }
            (texts + "hay").forEach { chat.send(peer, it) }
            while (chat.outbox().isNotEmpty()) delay(10)
            val found = chat.searchResults(SearchQuery("needle", isLocal = true)).toList()
            assertEquals(texts.asReversed(), found.map(Entry::text))
        }
    }

    @Test
    fun `a cancelled collector closes its reader`() = scenario {
        open("ida", unreachable).use { chat ->
            val reader = chat.conversations().use { it.updates() }
            val list = object : ConversationList(NoHandle) {
                override fun updates() = reader
            }
            launch(start = UNDISPATCHED) { list.states().collect() }.cancelAndJoin()
            assertTrue(reader.uniffiIsDestroyed)
        }
    }

    @Test
    fun `a cancelled call does not reach the server`() = scenario {
        val token = CompletableDeferred<String>()
        open("jon", ChatOptions("ws://${Server.address}") { token.await() }).use { chat ->
            launch(start = UNDISPATCHED) { chat.setProfile("cancelled", null, null) }.cancelAndJoin()
            token.complete("dev:jon")
            chat.setProfile(null, null, "{}")
            assertEquals("", chat.profiles(listOf(chat.me())).single().displayName)
        }
    }

    @Test
    fun `closing a client cancels its token function`() = scenario {
        val (started, ended) = List(2) { CompletableDeferred<Unit>() }
        val options = ChatOptions("ws://${Server.address}") {
            try {
                started.complete(Unit)
                awaitCancellation()
            } finally {
                ended.complete(Unit)
            }
        }
        open("kim", options).use { started.await() }
        ended.await()
    }

    @Test
    fun `a token function that throws is reported and called again`() = scenario {
        val failures = ConcurrentLinkedQueue(listOf(NotImplementedError("no backend"), IOException("no backend")))
        val reported = CompletableDeferred<String>()
        val options = ChatOptions("ws://${Server.address}") { failures.poll()?.let { throw it } ?: reported.await() }
        open("lea", options).use { chat ->
            assertContains(assertIs<Status.Offline>(chat.firstOutcome()).error.message.orEmpty(), "no backend")
            reported.complete("dev:lea")
            chat.statuses().first { it == Status.Online }
        }
    }

    @Test
    fun `a caller without a dispatcher does not continue on a native thread`() = scenario {
        open("max").use { chat ->
            withContext(Dispatchers.Unconfined) {
                // A call may finish before its caller suspends.
                repeat(20) {
                    chat.devices()
                    assertContains(Thread.currentThread().name, Regex("^(main|DefaultDispatcher)"))
                }
            }
        }
    }

    @Test
    fun `errors have types and readable messages`() = scenario {
        val directory = newDirectory()
        val chat = open("ned", directory = directory)
        chat.use {
            assertFailsWith<ChatException.Invalid> { chat.direct("") }.run { assertEquals(reason, message) }
            val refused = assertFailsWith<ChatException.Refused> { chat.encryptedDirect("nobody") }
            assertEquals(refused.reason, refused.message)
        }
        assertContains(assertFailsWith<ChatException.Closed> { chat.outbox() }.message, "closed")
        assertFailsWith<ChatException.WrongUser> { open("other", directory = directory) }
    }

    @Test
    fun `half a surrogate pair becomes the replacement character`() = scenario {
        open("oli", unreachable.copy(deviceName = "😀".take(1))).use { chat ->
            chat.send(chat.direct("pam"), "😀😀😀".substring(1, 5))
            assertEquals("\uFFFD😀\uFFFD", chat.outbox().single().text)
        }
    }

    @Test
    fun `QUIC and TLS accept a certificate that the trust manager accepts`() = scenario {
        for (scheme in listOf("quic", "wss")) {
            val options = Server.options("quin", scheme).copy(verifier = ChainVerifier(Server.trustManager()))
            open("quin", options).use { assertEquals(Status.Online, it.firstOutcome()) }
        }
    }

    @Test
    fun `QUIC and TLS reject a certificate that the platform does not trust`() = scenario {
        for (scheme in listOf("quic", "wss")) {
            val status = open("ray", Server.options("ray", scheme)).use { it.firstOutcome() }
            assertContains(status.toString(), "the certificate of 127.0.0.1 is not trusted: PKIX")
        }
    }

    @Test
    fun `a preview decrypts a message that the suspended client lacks`() = scenario {
        val directory = newDirectory()
        open("tom").use { tom ->
            tom.createGroup("Publishes the keys", emptyList(), GroupKind.ENCRYPTED)
            open("uma", directory = directory).use { uma ->
                val group = uma.encryptedDirect("tom")
                uma.send(group, "hello")
                tom.awaitEntry(group) { it.text == "hello" }
                uma.suspend(5000u)
                val payload = mapOf("conversation" to "$group", "msg_id" to "${tom.sendAndAwait(group, "secret")}")
                assertEquals("secret", preview(directory.path, "uma", Server.options("uma"), payload)?.text)
            }
        }
    }

    @Test
    fun `only the right recovery key restores the history`() = scenario {
        val (group, key) = open("val").use { old ->
            val group = old.createGroup("Notes", emptyList(), GroupKind.ENCRYPTED)
            old.sendAndAwait(group, "kept")
            group to old.createRecoveryKey().also { old.backUpHistory() }
        }
        open("val").use { new ->
            assertFailsWith<ChatException.WrongKey> { new.restoreHistory("0".repeat(64)) }
            assertEquals(1uL, new.restoreHistory(key))
            new.awaitEntry(group) { it.text == "kept" }
        }
    }

    @Test
    fun `encrypted messages and files travel to and from the TypeScript SDK`() = scenario {
        val (web, url) = "$checkout/web" to "http://${Server.address}"
        startUntil("ready", "$web/node_modules/.bin/tsx", "$web/tests/support/echo-peer.ts", url, "echo")
        open("sue", Server.options("sue", "quic").copy(verifier = ChainVerifier(Server.trustManager()))).use { chat ->
            val group = chat.encryptedDirect("echo")
            chat.send(group, "grüße 😀")
            assertEquals("echo: grüße 😀", chat.awaitEntry(group) { !it.isMine && it.content == Content.Text }.text)

            val (original, copy) = List(2) { newDirectory().resolve("file") }
            original.writeBytes(Random.nextBytes(100_000))
            chat.sendFile(group, original.path, FileInfo(), "", SendOptions())
            chat.download(group, chat.awaitEntry(group) { !it.isMine && it.content is Content.Media }.id, copy.path)
            assertContentEquals(original.readBytes(), copy.readBytes())
        }
    }
}
