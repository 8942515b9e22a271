// Opens a client or previews a message with Android's storage, Keystore, trust manager and proxy.

package dev.chat.android

import android.content.Context
import android.net.http.X509TrustManagerExtensions
import dev.chat.AUTH_TYPE
import dev.chat.Chat
import dev.chat.ChatException
import dev.chat.ChatOptions
import dev.chat.Entry
import dev.chat.ProxySource
import dev.chat.platformTrust
import dev.chat.platformVerifier
import dev.chat.preview
import dev.chat.uniffiEnsureInitialized
import dev.chat.x509Verifier
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.withContext
import java.io.File
import java.net.InetSocketAddress
import java.net.Proxy
import java.net.ProxySelector
import java.net.URI
import java.security.MessageDigest

/**
 * Opens the chat of the user with this login name. Until it is closed, it follows the default network, and is
 * suspended whenever the app leaves the screen. In the background it begins suspended, and `resume` connects it.
 */
suspend fun Chat.Companion.open(context: Context, user: String, options: ChatOptions): Chat =
    open(context, user, options, server = null)

/** Like the other [open], with a separate directory for each [server]. That is any name that the app keeps for it. */
suspend fun Chat.Companion.open(context: Context, user: String, options: ChatOptions, server: String?): Chat {
    val (directory, deviceOptions) = prepare(context, user, options, server, mayCreateKey = true)
    // This is outside of the withContext in prepare, which would drop an open client when it is cancelled.
    val chat = open(directory, user, deviceOptions)
    chat.followLifecycle(context.applicationContext, user, server)
    return chat
}

/** Reads the message of a notification, whose `data` is the [payload]. The other arguments are those of [open]. */
suspend fun preview(context: Context, user: String, options: ChatOptions, payload: Map<String, String>): Entry? =
    preview(context, user, options, payload, server = null)

/** Like the other [preview], for a chat that was opened with a [server]. */
suspend fun preview(
    context: Context,
    user: String,
    options: ChatOptions,
    payload: Map<String, String>,
    server: String?,
): Entry? {
    val (directory, deviceOptions) = prepare(context, user, options, server, mayCreateKey = false)
    return preview(directory, user, deviceOptions, payload)
}

/** The directory of a user's chat, which no backup contains. Delete it after [ChatException.Corrupt]. */
fun Chat.Companion.directory(context: Context, user: String, app: String? = null): File =
    directory(context, user, app, server = null)

/** Like the other [directory], for a chat that was opened with a [server]. */
fun Chat.Companion.directory(context: Context, user: String, app: String? = null, server: String?): File {
    val name = listOfNotNull(app ?: "default", user, server).joinToString("\n")
    val hash = MessageDigest.getInstance("SHA-256").digest(name.toByteArray())
    return File(context.noBackupFilesDir, "chatd/" + hash.joinToString("") { "%02x".format(it) })
}

/** Loads the native library. Returns the directory, and the options with the device's secret, verifier and proxy. */
internal suspend fun prepare(
    context: Context,
    user: String,
    options: ChatOptions,
    server: String?,
    mayCreateKey: Boolean,
) = withContext(Dispatchers.IO) {
    uniffiEnsureInitialized()
    val directory = Chat.directory(context, user, options.app, server)
    directory.path to options.copy(
        deviceSecret = options.deviceSecret ?: deviceSecret(directory.parentFile, mayCreateKey),
        verifier = options.verifier.takeIf { it !== platformVerifier } ?: androidVerifier,
        systemProxy = options.systemProxy ?: SystemProxy(options.address),
    )
}

/** The host selects the CAs and pins of the app's network security configuration. */
private val androidVerifier = x509Verifier { chain, host ->
    X509TrustManagerExtensions(platformTrust).checkServerTrusted(chain, AUTH_TYPE, host)
}

/** The current network's HTTP proxy for a server. The client reports a malformed address. */
private class SystemProxy(address: String) : ProxySource {
    private val url = "https://" + address.substringAfter("://")

    override fun proxy(): String? {
        val proxies = runCatching { ProxySelector.getDefault().select(URI(url)) }
        val proxy = proxies.getOrNull()?.firstOrNull()?.takeIf { it.type() == Proxy.Type.HTTP }
        val socket = proxy?.address() as? InetSocketAddress ?: return null
        return socket.run { if (':' in hostString) "[$hostString]:$port" else "$hostString:$port" }
    }
}
