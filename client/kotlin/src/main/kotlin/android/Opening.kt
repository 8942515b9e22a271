// Opens a client or previews a message with Android's storage, Keystore and trust manager.

package dev.chat.android

import android.content.Context
import android.net.http.X509TrustManagerExtensions
import android.security.keystore.KeyGenParameterSpec
import android.security.keystore.KeyProperties
import dev.chat.AUTH_TYPE
import dev.chat.Chat
import dev.chat.ChatException
import dev.chat.ChatOptions
import dev.chat.Entry
import dev.chat.platformTrust
import dev.chat.platformVerifier
import dev.chat.preview
import dev.chat.uniffiEnsureInitialized
import dev.chat.x509Verifier
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.withContext
import java.io.File
import java.security.KeyStore
import java.security.MessageDigest
import javax.crypto.KeyGenerator
import javax.crypto.Mac

private const val KEYSTORE = "AndroidKeyStore"
private const val KEY_ALIAS = "dev.chat.device"

/**
 * Opens the chat of the user with this login name. Until it is closed, it follows the default network, and is
 * suspended whenever the app leaves the screen. In the background it begins suspended, and `resume` connects it.
 */
suspend fun Chat.Companion.open(context: Context, user: String, options: ChatOptions): Chat {
    val (directory, deviceOptions) = prepare(context, user, options, mayCreateKey = true)
    // This is outside of the withContext in prepare, which would drop an open client when it is cancelled.
    val chat = open(directory, user, deviceOptions)
    chat.followLifecycle(context.applicationContext)
    return chat
}

/** Reads the message of a notification, whose `data` is the [payload]. The other arguments are those of [open]. */
suspend fun preview(context: Context, user: String, options: ChatOptions, payload: Map<String, String>): Entry? {
    val (directory, deviceOptions) = prepare(context, user, options, mayCreateKey = false)
    return preview(directory, user, deviceOptions, payload)
}

/** The directory of a user's chat, which no backup contains. Delete it after [ChatException.Corrupt]. */
fun Chat.Companion.directory(context: Context, user: String, app: String? = null): File {
    val hash = MessageDigest.getInstance("SHA-256").digest("${app ?: "default"}\n$user".toByteArray())
    return File(context.noBackupFilesDir, "chatd/" + hash.joinToString("") { "%02x".format(it) })
}

/** Loads the native library. Returns the user's directory, and the options with the device's secret and verifier. */
private suspend fun prepare(context: Context, user: String, options: ChatOptions, mayCreateKey: Boolean) =
    withContext(Dispatchers.IO) {
        uniffiEnsureInitialized()
        Chat.directory(context, user, options.app).path to options.copy(
            deviceSecret = options.deviceSecret ?: deviceSecret(mayCreateKey),
            verifier = options.verifier.takeIf { it !== platformVerifier } ?: androidVerifier,
        )
    }

/** The host selects the CAs and pins of the app's network security configuration. */
private val androidVerifier = x509Verifier { chain, host ->
    X509TrustManagerExtensions(platformTrust).checkServerTrusted(chain, AUTH_TYPE, host)
}

/** Derives the secret from a key that cannot leave the device. A fallback would make the client a new device. */
@Synchronized
private fun deviceSecret(mayCreateKey: Boolean): ByteArray = try {
    val algorithm = KeyProperties.KEY_ALGORITHM_HMAC_SHA256
    val stored = KeyStore.getInstance(KEYSTORE).apply { load(null) }.getKey(KEY_ALIAS, null)
    val key = stored ?: KeyGenerator.getInstance(algorithm, KEYSTORE).run {
        check(mayCreateKey) { "the app has not opened a chat on this device" }
        init(KeyGenParameterSpec.Builder(KEY_ALIAS, KeyProperties.PURPOSE_SIGN).build())
        generateKey()
    }
    Mac.getInstance(algorithm).apply { init(key) }.doFinal(KEY_ALIAS.toByteArray())
} catch (error: Exception) {
    throw ChatException.Storage("the Android Keystore cannot be used: ${error.message}").initCause(error)
}
