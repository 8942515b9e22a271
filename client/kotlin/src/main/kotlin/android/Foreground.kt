// Knows whether the app is on the screen.

package dev.chat.android

import android.app.Activity
import android.app.Application
import android.content.ContentProvider
import android.content.ContentValues
import android.net.Uri
import android.os.Bundle
import android.os.Handler
import android.os.Looper
import kotlinx.coroutines.flow.MutableStateFlow

/** A rotation stops an activity before it starts the next, and should not end the connection. */
private const val GRACE_MS = 1_000L

/** Counts the started activities on the main thread. */
internal object Foreground : Application.ActivityLifecycleCallbacks {
    val isVisible = MutableStateFlow(false)
    private val handler = Handler(Looper.getMainLooper())
    private var started = 0

    override fun onActivityStarted(activity: Activity) {
        started++
        handler.removeCallbacksAndMessages(null)
        isVisible.value = true
    }

    override fun onActivityStopped(activity: Activity) {
        if (--started == 0) handler.postDelayed({ isVisible.value = false }, GRACE_MS)
    }

    override fun onActivityCreated(activity: Activity, state: Bundle?) = Unit
    override fun onActivityResumed(activity: Activity) = Unit
    override fun onActivityPaused(activity: Activity) = Unit
    override fun onActivitySaveInstanceState(activity: Activity, state: Bundle?) = Unit
    override fun onActivityDestroyed(activity: Activity) = Unit
}

/** Android creates a provider before any activity, so the count is right whenever a client opens. It has no content. */
internal class ForegroundProvider : ContentProvider() {
    override fun onCreate(): Boolean {
        (context.applicationContext as Application).registerActivityLifecycleCallbacks(Foreground)
        return true
    }

    override fun getType(uri: Uri) = null
    override fun query(uri: Uri, columns: Array<String>?, filter: String?, args: Array<String>?, order: String?) = null
    override fun insert(uri: Uri, values: ContentValues?) = null
    override fun update(uri: Uri, values: ContentValues?, filter: String?, args: Array<String>?) = 0
    override fun delete(uri: Uri, filter: String?, args: Array<String>?) = 0
}
