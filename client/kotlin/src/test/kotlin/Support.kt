// A real chatd on free loopback ports, and clients for it.

package dev.chat

import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.mapNotNull
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import java.io.File
import java.net.InetAddress
import java.net.ServerSocket
import java.security.KeyStore
import java.security.cert.CertificateFactory
import java.util.concurrent.CompletableFuture
import java.util.concurrent.TimeUnit
import javax.net.ssl.TrustManagerFactory
import javax.net.ssl.X509TrustManager
import kotlin.io.path.createTempDirectory

private val patienceSeconds = System.getenv("CHAT_TEST_SECONDS")?.toLong() ?: 60
private val silentListener = ServerSocket(0, 100, InetAddress.getByName("127.0.0.1"))

val checkout = File(System.getenv("CHECKOUT"))

/** The options for a server that never answers. */
val unreachable = ChatOptions("ws://127.0.0.1:${silentListener.localPort}") { "unused" }

fun scenario(body: suspend CoroutineScope.() -> Unit) = runBlocking { withTimeout(patienceSeconds * 1000, body) }

/** The script removes these directories. */
fun newDirectory(): File = createTempDirectory().toFile()

/** Starts a process that ends with the tests, and returns its first line with this text. */
fun startUntil(text: String, vararg command: String): String {
    val process = ProcessBuilder(*command).redirectError(ProcessBuilder.Redirect.INHERIT).start()
    val line = CompletableFuture.supplyAsync { process.inputReader().lineSequence().find { text in it } }
    return line.get(patienceSeconds, TimeUnit.SECONDS) ?: error("${command[0]} has exited")
}

object Server {
    private val data = newDirectory()

    val address = startUntil(
        "quic://", System.getenv("CHATD"), "--dev", "--data=$data", "--log=error", "--listen=127.0.0.1:0",
        "--admin-listen=127.0.0.1:0", "--set=api.listen=127.0.0.1:0", "--set=cluster.shards=4",
        "--set=log.file_bytes=4194304", "--set=log.ballast_bytes=0",
    ).substringAfter("quic://")

    fun options(user: String, scheme: String = "ws") = ChatOptions("$scheme://$address") { "dev:$user" }

    /** Trusts only the server's own certificate. */
    fun trustManager(): X509TrustManager {
        val pem = data.resolve("tls/cert.pem").readBytes().inputStream()
        val store = KeyStore.getInstance("PKCS12").apply { load(null) }
        store.setCertificateEntry("chatd", CertificateFactory.getInstance("X.509").generateCertificate(pem))
        return TrustManagerFactory.getInstance("PKIX").apply { init(store) }.trustManagers[0] as X509TrustManager
    }
}

suspend fun open(user: String, options: ChatOptions = Server.options(user), directory: File = newDirectory()) =
    Chat.open(directory.path, user, options)

suspend fun Chat.awaitEntry(conversation: ULong, matches: (Entry) -> Boolean): Entry =
    timeline(conversation).use { view -> view.states().mapNotNull { it.items.find(matches) }.first() }

/** Returns the message's id once the server has it. */
suspend fun Chat.sendAndAwait(conversation: ULong, text: String): Long {
    val key = send(conversation, text)
    return awaitEntry(conversation) { it.key == key && it.unsent == null }.id
}

suspend fun Chat.firstOutcome(): Status = statuses().first { it != Status.Connecting }
