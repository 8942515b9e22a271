// Opens a client with Android's storage, Keystore and trust manager.

package dev.chat.android

import android.content.Context
import android.net.http.X509TrustManagerExtensions
import android.security.keystore.KeyGenParameterSpec
import android.security.keystore.KeyProperties
import dev.chat.AUTH_TYPE
import dev.chat.Chat
import dev.chat.ChatException
import dev.chat.ChatOptions
import dev.chat.platformTrust
import dev.chat.platformVerifier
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
    val (directory, secret) = withContext(Dispatchers.IO) {
        uniffiEnsureInitialized()
        directory(context, user, options.app) to (options.deviceSecret ?: deviceSecret())
    }
    val verifier = options.verifier.takeIf { it !== platformVerifier } ?: androidVerifier
    // This is outside of withContext, which would drop an open client when it is cancelled.
    val chat = open(directory.path, user, options.copy(deviceSecret = secret, verifier = verifier))
    chat.followLifecycle(context.applicationContext)
    return chat
}

/** The directory of a user's chat, which no backup contains. Delete it after [ChatException.Corrupt]. */
fun Chat.Companion.directory(context: Context, user: String, app: String? = null): File {
    val hash = MessageDigest.getInstance("SHA-256").digest("${app ?: "default"}\n$user".toByteArray())
    return File(context.noBackupFilesDir, "chatd/" + hash.joinToString("") { "%02x".format(it) })
}

/** The host selects the CAs and pins of the app's network security configuration. */
private val androidVerifier = x509Verifier { chain, host ->
    X509TrustManagerExtensions(platformTrust).checkServerTrusted(chain, AUTH_TYPE, host)
}

/** Derives the secret from a key that cannot leave the device. A fallback would make the client a new device. */
@Synchronized
private fun deviceSecret(): ByteArray = try {
    val algorithm = KeyProperties.KEY_ALGORITHM_HMAC_SHA256
    val stored = KeyStore.getInstance(KEYSTORE).apply { load(null) }.getKey(KEY_ALIAS, null)
    val key = stored ?: KeyGenerator.getInstance(algorithm, KEYSTORE).run {
        init(KeyGenParameterSpec.Builder(KEY_ALIAS, KeyProperties.PURPOSE_SIGN).build())
        generateKey()
    }
    Mac.getInstance(algorithm).apply { init(key) }.doFinal(KEY_ALIAS.toByteArray())
} catch (error: Exception) {
    throw ChatException.Storage("the Android Keystore cannot be used: ${error.message}").initCause(error)
}
